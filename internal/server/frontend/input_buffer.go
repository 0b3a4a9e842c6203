package frontend

import "sync"

// inputBuffer holds the bytes that a connection has read but not parsed. It is in one of three states:
//
//   - It has no buffer: buf and small are nil. An idle connection is in this state if it has a
//     socket.Receiver.
//   - It has a small buffer of SmallBuffer bytes from the pool: buf is *small.
//   - It has a large buffer, which the connection charges to the memory account: only small is nil.
//
// Parsed operations point into buf, so the input may move only between batches.
type inputBuffer struct {
	pool       *sync.Pool // Server.buffers
	small      *[]byte
	buf        []byte
	start, end int // The unparsed input is buf[start:end]
}

func (b *inputBuffer) unparsed() []byte { return b.buf[b.start:b.end] }

func (b *inputBuffer) unparsedLen() int { return b.end - b.start }

func (b *inputBuffer) isEmpty() bool { return b.start == b.end }

// isFull reports whether no space follows the input.
func (b *inputBuffer) isFull() bool { return b.end == len(b.buf) }

// size returns the capacity of the current buffer.
func (b *inputBuffer) size() int { return len(b.buf) }

func (b *inputBuffer) isLarge() bool { return b.small == nil && b.buf != nil }

// space returns the part of the buffer that the next read may fill.
func (b *inputBuffer) space() []byte {
	if b.buf == nil {
		b.takeFromPool()
	}
	return b.buf[b.end:]
}

func (b *inputBuffer) takeFromPool() {
	b.small = b.pool.Get().(*[]byte)
	b.buf = *b.small
}

// returnToPool gives up a small buffer. The caller must not read buf afterwards.
func (b *inputBuffer) returnToPool() {
	if b.small != nil {
		b.pool.Put(b.small)
		b.small = nil
	}
}

// releaseIfUnused frees an empty small buffer while the connection waits for input.
func (b *inputBuffer) releaseIfUnused() {
	if b.end == 0 && b.small != nil {
		b.returnToPool()
		b.buf = nil
	}
}

// rewind discards the input, so that the next read starts at the front of the buffer.
func (b *inputBuffer) rewind() {
	b.start = 0
	b.end = 0
}

// reset is rewind, but also drops a large buffer.
func (b *inputBuffer) reset() {
	b.rewind()
	if b.isLarge() {
		b.buf = nil
	}
}

// dropUnparsed discards the input. Unlike rewind, it may be called during a batch.
func (b *inputBuffer) dropUnparsed() { b.end = b.start }

// compact moves the input to the front of the buffer.
func (b *inputBuffer) compact() {
	if b.start > 0 {
		b.end = copy(b.buf, b.unparsed())
		b.start = 0
	}
}

// grow replaces the buffer with a large one. The input keeps its offset.
func (b *inputBuffer) grow(size int) {
	larger := make([]byte, size)
	copy(larger, b.buf[:b.end])
	b.returnToPool()
	b.buf = larger
}

// shrink replaces a large buffer with a small one. The input must fit.
func (b *inputBuffer) shrink() {
	input := b.unparsed()
	b.takeFromPool()
	b.start = 0
	b.end = copy(b.buf, input)
}
