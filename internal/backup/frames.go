package backup

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"slices"
	"strings"
)

// A frame is a kind (1 byte), a length (4 bytes), a body, and the CRC-32C of those (4 bytes).
// From format 3 the CRC of every frame but the head starts from the file's ID, so a frame from
// another file is invalid.
const (
	frameHeader  = 5
	frameTrailer = 4
	maxFrame     = 256 << 20
	// maxScanned is the largest frame that a scan recognizes. It bounds the work for each false match.
	maxScanned = 2 << 20

	frameKinds = "HSRKTCNFE"
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)

	errTruncated = errors.New("truncated")
	errCorrupt   = errors.New("corrupt: checksum mismatch")
)

// frames reads and verifies frames.
type frames struct {
	r    io.Reader
	seed uint32
	buf  []byte
	at   int   // first unread byte of buf
	err  error // that ended the input
}

// fill buffers n unread bytes, or returns false. It allocates in steps, so a corrupt length costs
// no more memory than the input has bytes.
func (f *frames) fill(n int) bool {
	for len(f.buf)-f.at < n && f.err == nil {
		if f.at >= len(f.buf)/2 {
			f.buf, f.at = append(f.buf[:0], f.buf[f.at:]...), 0
		}
		have := len(f.buf)
		step := min(n-(have-f.at), 4<<20)
		f.buf = slices.Grow(f.buf, step)
		var got int
		got, f.err = io.ReadFull(f.r, f.buf[have:have+step])
		f.buf = f.buf[:have+got]
	}
	return len(f.buf)-f.at >= n
}

// peek returns the next frame without consuming it. The body is valid until the next call.
// The error is io.EOF only if no byte is left.
func (f *frames) peek(limit int) (kind byte, body []byte, err error) {
	if !f.fill(frameHeader) {
		return 0, nil, f.endError()
	}
	kind, n := f.buf[f.at], binary.LittleEndian.Uint32(f.buf[f.at+1:])
	if n > uint32(limit) {
		return 0, nil, errCorrupt
	}
	end := frameHeader + int(n)
	if !f.fill(end + frameTrailer) {
		return 0, nil, f.endError()
	}
	frame, seed := f.buf[f.at:], f.seed
	if kind == kindHead {
		seed = 0
	}
	if crc32.Update(seed, castagnoli, frame[:end]) != binary.LittleEndian.Uint32(frame[end:]) {
		return 0, nil, errCorrupt
	}
	return kind, frame[frameHeader:end], nil
}

func (f *frames) endError() error {
	switch {
	case !errors.Is(f.err, io.EOF) && !errors.Is(f.err, io.ErrUnexpectedEOF):
		return f.err
	case f.at == len(f.buf):
		return io.EOF
	}
	return errTruncated
}

// skip consumes the frame that peek returned, and returns its checksum.
func (f *frames) skip(body []byte) []byte {
	f.at += frameHeader + len(body) + frameTrailer
	return f.buf[f.at-frameTrailer : f.at]
}

// scan discards bytes up to the next valid frame, and returns its kind.
func (f *frames) scan() (kind byte, found bool) {
	for limit := maxFrame; f.fill(frameHeader + frameTrailer); f.at, limit = f.at+1, maxScanned {
		if strings.IndexByte(frameKinds, f.buf[f.at]) < 0 {
			continue
		}
		if kind, _, err := f.peek(limit); err == nil {
			return kind, true
		}
	}
	return 0, false
}

// scanHead discards bytes up to the next head frame.
func (f *frames) scanHead() (found bool) {
	for {
		kind, found := f.scan()
		if !found || kind == kindHead {
			return found
		}
		f.at += frameHeader + int(binary.LittleEndian.Uint32(f.buf[f.at+1:])) + frameTrailer
	}
}
