package frontend

import (
	"io"

	"unkai/internal/base/account"
)

// backlog is a FIFO queue of the input that a connection has read while a write was blocked; see
// read_ahead.go. That input follows the input in the connection's read buffer.
type backlog struct {
	memory *account.Consumer // Charged with SmallBuffer bytes for each chunk
	chunks [][]byte          // Oldest first; only the last one has spare capacity, and it may be empty
}

// isEmpty reports whether there is no chunk.
func (b *backlog) isEmpty() bool { return len(b.chunks) == 0 }

// chargedBytes returns the memory of the chunks.
func (b *backlog) chargedBytes() int { return len(b.chunks) * SmallBuffer }

// addChunk appends an empty chunk, for which the caller has charged b.memory.
func (b *backlog) addChunk() { b.chunks = append(b.chunks, make([]byte, 0, SmallBuffer)) }

// space returns the spare capacity of the last chunk, which must exist.
func (b *backlog) space() []byte {
	last := b.chunks[len(b.chunks)-1]
	return last[len(last):cap(last)]
}

// extend records that n bytes have been read into space.
func (b *backlog) extend(n int) {
	last := &b.chunks[len(b.chunks)-1]
	*last = (*last)[:len(*last)+n]
}

// take moves the start of the backlog to dst, and returns its length.
func (b *backlog) take(dst []byte) (n int) {
	for len(b.chunks) > 0 && n < len(dst) {
		copied := copy(dst[n:], b.chunks[0])
		n += copied
		b.chunks[0] = b.chunks[0][copied:]
		if len(b.chunks[0]) == 0 {
			b.chunks[0] = nil
			b.chunks = b.chunks[1:]
			b.memory.Add(-SmallBuffer)
		}
	}
	return n
}

// moveTo empties the backlog into a writer that cannot fail.
func (b *backlog) moveTo(w io.Writer) {
	for _, chunk := range b.chunks {
		_, _ = w.Write(chunk)
	}
	b.memory.Add(-b.chargedBytes())
	b.chunks = nil
}
