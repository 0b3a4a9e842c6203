package backup

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"slices"
)

// Backup files, streams and the nodes' responses are sequences of frames. format.go defines their kinds.
//
// A frame is a kind (1 byte), a length (4 bytes), a body, and the CRC-32C of those (4 bytes). From
// format 3 the CRC of every frame but the header starts from the file's ID, so a frame from another
// file is invalid.
const (
	frameHeader  = 5
	frameTrailer = 4
	maxFrame     = 256 << 20 // a greater length counts as corruption
	// maxScanned is the largest frame that a scan recognizes. It bounds the work for each false match. A scan
	// skips a larger frame as if it were corrupt, unless the frame starts where the scan does.
	maxScanned = 2 << 20
)

// isFrameKind reports whether a frame can start with b. Every kind is an uppercase letter, so a scan needs
// no list of the kinds. The check spares a scan most checksums of false matches.
func isFrameKind(b byte) bool { return 'A' <= b && b <= 'Z' }

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)

	errTruncated = errors.New("truncated")
	errCorrupt   = errors.New("corrupt: checksum mismatch")
)

// frameReader reads and verifies frames. After corruption, it can scan for the next valid one.
type frameReader struct {
	r    io.Reader
	seed uint32 // of the checksums; 0 in formats 1 and 2
	buf  []byte
	pos  int   // first unread byte of buf
	err  error // the error that ended the input
}

// fillBuffer buffers n unread bytes, or returns false. It allocates in steps, so a corrupt length
// costs no more memory than the input has bytes.
func (f *frameReader) fillBuffer(n int) bool {
	for len(f.buf)-f.pos < n && f.err == nil {
		if f.pos >= len(f.buf)/2 {
			f.buf = append(f.buf[:0], f.buf[f.pos:]...)
			f.pos = 0
		}
		have := len(f.buf)
		step := min(n-(have-f.pos), 4<<20)
		f.buf = slices.Grow(f.buf, step)
		var got int
		got, f.err = io.ReadFull(f.r, f.buf[have:have+step])
		f.buf = f.buf[:have+got]
	}
	return len(f.buf)-f.pos >= n
}

// peekFrame returns the next frame without consuming it. The body is valid until the next call. The
// error is io.EOF only if no byte is left.
func (f *frameReader) peekFrame(limit int) (kind byte, body []byte, err error) {
	if !f.fillBuffer(frameHeader) {
		return 0, nil, f.endError()
	}
	kind, n := f.buf[f.pos], binary.LittleEndian.Uint32(f.buf[f.pos+1:])
	if n > uint32(limit) {
		return 0, nil, errCorrupt
	}
	end := frameHeader + int(n)
	if !f.fillBuffer(end + frameTrailer) {
		return 0, nil, f.endError()
	}
	frame, seed := f.buf[f.pos:], f.seed
	if kind == kindHeader {
		seed = 0
	}
	if crc32.Update(seed, castagnoli, frame[:end]) != binary.LittleEndian.Uint32(frame[end:]) {
		return 0, nil, errCorrupt
	}
	return kind, frame[frameHeader:end], nil
}

// endError returns the error for input that ends before the requested bytes.
func (f *frameReader) endError() error {
	switch {
	case !errors.Is(f.err, io.EOF) && !errors.Is(f.err, io.ErrUnexpectedEOF):
		return f.err
	case f.pos == len(f.buf):
		return io.EOF
	}
	return errTruncated
}

// consumeFrame moves past the frame that peekFrame has returned, and returns its checksum.
func (f *frameReader) consumeFrame(body []byte) []byte {
	f.pos += frameHeader + len(body) + frameTrailer
	return f.buf[f.pos-frameTrailer : f.pos]
}

// scanToFrame discards bytes up to the next valid frame, and returns its kind.
func (f *frameReader) scanToFrame() (kind byte, found bool) {
	limit := maxFrame // a frame of any size may start at the current position
	for f.fillBuffer(frameHeader + frameTrailer) {
		if isFrameKind(f.buf[f.pos]) {
			if kind, _, err := f.peekFrame(limit); err == nil {
				return kind, true
			}
		}
		f.pos++
		limit = maxScanned
	}
	return 0, false
}

// scanToHeader discards bytes up to the next header frame.
func (f *frameReader) scanToHeader() (found bool) {
	for {
		kind, found := f.scanToFrame()
		if !found || kind == kindHeader {
			return found
		}
		f.pos += frameHeader + int(binary.LittleEndian.Uint32(f.buf[f.pos+1:])) + frameTrailer
	}
}

// isAtEnd reports whether no byte is left.
func (f *frameReader) isAtEnd() bool {
	_, _, err := f.peekFrame(0)
	return errors.Is(err, io.EOF)
}
