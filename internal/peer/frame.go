package peer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
)

// Frame layout, little-endian:
//
//	length    4  of everything after the checksum
//	checksum  4  CRC-32C of everything after it
//	body
//	id        8  call ID, echoID or oneWayID; in a heartbeat, 0, pingID or finalID
//	type      1  in the low three bits; the others hold the advance (positions.go)
//	kind      1
//
// TCP's own checksum misses one in 65,000 corrupt segments. The body comes first so that its
// checksum can be computed before the ID is known.
const (
	frameHeaderLen  = 8
	frameTrailerLen = 10
	frameOverhead   = frameHeaderLen + frameTrailerLen
)

type frameType uint8

const (
	frameRequest frameType = iota + 1
	frameResponse
	frameRejection
	frameHeartbeat // Shows only that the sender is alive
	framePosition  // The sender's history.Position
)

const (
	frameTypeBits = 3
	maxAdvance    = 1<<(8-frameTypeBits) - 1
)

const (
	// pingID is the ID of a heartbeat that requests a heartbeat in return.
	pingID = 1
	// finalID marks the last frame of a listener that stops. It has executed no request to which it has not
	// responded.
	finalID = 2
)

type frame struct {
	typ  frameType
	kind Kind
	// advance is the number of commits that the sender's store has made since its previous frame. Peers track that
	// number to detect a node that later restarts from an old copy of its data.
	advance uint8
	id      uint64
	body    []byte
	// ownsBody is set if the reader will not reuse the memory of body.
	ownsBody bool
}

// keepBody returns a body that outlives the next read. It may reuse buf.
func (f *frame) keepBody(buf []byte) []byte {
	if f.ownsBody {
		return f.body
	}
	return append(buf[:0], f.body...)
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func appendFrame(b []byte, f *frame) []byte {
	start := len(b)
	b = append(b, make([]byte, frameHeaderLen)...)
	b = append(b, f.body...)
	b = f.appendTrailer(b)
	putHeader(b[start:], crc32.Checksum(b[start+frameHeaderLen:], castagnoli))
	return b
}

func (f *frame) appendTrailer(b []byte) []byte {
	b = binary.LittleEndian.AppendUint64(b, f.id)
	return append(b, byte(f.typ)|f.advance<<frameTypeBits, byte(f.kind))
}

func putHeader(b []byte, checksum uint32) {
	binary.LittleEndian.PutUint32(b, uint32(len(b)-frameHeaderLen))
	binary.LittleEndian.PutUint32(b[4:], checksum)
}

// preparedBody is a large body that was copied and checksummed outside the connection's lock.
// finishFrame adds the trailer, which is known only under the lock.
type preparedBody struct {
	b        []byte
	checksum uint32
}

// prepareBody returns the zero value unless body is longer than LargeBodyLen.
func prepareBody(body []byte) (p preparedBody) {
	if len(body) > LargeBodyLen {
		p.b = make([]byte, frameHeaderLen+len(body), frameOverhead+len(body))
		copy(p.b[frameHeaderLen:], body)
		p.checksum = crc32.Checksum(body, castagnoli)
	}
	return p
}

func (p preparedBody) finishFrame(f *frame) []byte {
	b := f.appendTrailer(p.b)
	putHeader(b, crc32.Update(p.checksum, castagnoli, b[len(p.b):]))
	return b
}

var (
	errLength    = errors.New("invalid frame length")
	errChecksum  = errors.New("frame checksum mismatch")
	errFrameType = errors.New("unknown frame type")
)

// parse decodes the frame at the start of b and returns its size. If the frame is incomplete,
// ok is false and size is the number of bytes needed to continue. The body aliases b.
func (f *frame) parse(b []byte) (size int, ok bool, err error) {
	if len(b) < 4 {
		return frameOverhead, false, nil
	}
	n := int(binary.LittleEndian.Uint32(b))
	if n < frameTrailerLen || n > frameTrailerLen+MaxBodyLen {
		return 0, false, fmt.Errorf("%w: %d", errLength, n)
	}
	size = frameHeaderLen + n
	if len(b) < size {
		return size, false, nil
	}
	if crc32.Checksum(b[frameHeaderLen:size], castagnoli) != binary.LittleEndian.Uint32(b[4:]) {
		return 0, false, errChecksum
	}
	tail := b[size-frameTrailerLen : size]
	f.id = binary.LittleEndian.Uint64(tail)
	f.typ = frameType(tail[8] & (1<<frameTypeBits - 1))
	f.advance = tail[8] >> frameTypeBits
	f.kind = Kind(tail[9])
	f.body = b[frameHeaderLen : size-frameTrailerLen : size-frameTrailerLen]
	if f.typ < frameRequest || f.typ > framePosition {
		return 0, false, errFrameType
	}
	return size, true, nil
}

const (
	// The read buffer starts at minReadBuffer, because a node may have thousands of connections. It
	// doubles up to maxReadBuffer while reads fill it. For a longer frame it grows to at most
	// largeReadBuffer in one step, and then doubles. A buffer above maxRetainedBuffer goes to its frame.
	minReadBuffer     = 4 << 10
	maxReadBuffer     = 64 << 10
	maxRetainedBuffer = 512 << 10
	largeReadBuffer   = 1<<20 + maxReadBuffer // Fits a value of the default maximum size
	// shrinkAfterReads is the number of consecutive small reads after which the buffer returns to
	// its minimum. With a much lower number, mixed traffic would reallocate the buffer continually.
	shrinkAfterReads = 64
)

// frameReader splits a byte stream into frames. A declared length alone makes it allocate nothing.
type frameReader struct {
	current    frame // The result of next
	buf        []byte
	start, end int  // buf[start:end] is read but not yet parsed
	filled     bool // The last read filled the buffer
	smallReads int  // Consecutive reads that would have fit in minReadBuffer
}

// freeSpace returns the buffer for the next read. Call it after next has found no frame.
func (r *frameReader) freeSpace() []byte { return r.buf[r.end:] }

// next returns the next complete frame, which is valid until the next call. If there is none, it returns nil and
// makes space for more input, which invalidates the bodies of earlier frames.
func (r *frameReader) next() (*frame, error) {
	f := &r.current
	size, ok, err := f.parse(r.buf[r.start:r.end])
	if err != nil {
		return nil, err
	}
	if ok {
		r.start += size
		f.ownsBody = len(r.buf) > maxRetainedBuffer // Such a buffer holds exactly one frame
		if f.ownsBody {
			r.resizeBuffer(maxReadBuffer)
		}
		return f, nil
	}
	f.body = nil // An idle connection must not retain a large body
	r.ensureSpace(size)
	return nil, nil
}

// recordRead records that n bytes were read into freeSpace.
func (r *frameReader) recordRead(n int) {
	r.end += n
	r.filled = r.end == len(r.buf)
	r.smallReads++
	if r.end > minReadBuffer {
		r.smallReads = 0
	}
}

func (r *frameReader) hasPartialFrame() bool { return r.end > r.start }

// wrapEOF turns an EOF in the middle of a frame into io.ErrUnexpectedEOF.
func (r *frameReader) wrapEOF(err error) error {
	if errors.Is(err, io.EOF) && r.hasPartialFrame() {
		return io.ErrUnexpectedEOF
	}
	return err
}

// ensureSpace resizes or compacts the buffer so that more of a frame of the given size can be read.
func (r *frameReader) ensureSpace(size int) {
	buffered := r.end - r.start
	canShrink := len(r.buf) > minReadBuffer && buffered == 0 && r.smallReads >= shrinkAfterReads
	switch {
	case len(r.buf) == 0 || canShrink:
		r.resizeBuffer(minReadBuffer)
	case r.filled && len(r.buf) < maxReadBuffer:
		r.resizeBuffer(min(2*len(r.buf), maxReadBuffer))
	case buffered == len(r.buf): // The frame is longer than the buffer
		r.resizeBuffer(min(max(2*buffered, largeReadBuffer), max(size, maxReadBuffer)))
	case r.start > 0 && (buffered == 0 || r.start+size > len(r.buf)):
		copy(r.buf, r.buf[r.start:r.end])
		r.start, r.end = 0, buffered
	}
}

func (r *frameReader) resizeBuffer(size int) {
	buf := make([]byte, size)
	r.end = copy(buf, r.buf[r.start:r.end])
	r.buf = buf
	r.start = 0
	r.filled = false
}
