package socket

import (
	"net"
	"syscall"
)

// Sender writes as much as a connection accepts without blocking, so no writer goroutine is needed.
// It uses a raw system call, because a regular one wakes the runtime's monitor thread, which then
// polls every few microseconds.
type Sender struct {
	raw       syscall.RawConn
	b         []byte                // The argument of writeOnce; nil between calls of TrySend
	sent      int                   // The result of writeOnce
	writeOnce func(fd uintptr) bool // Created once, so that TrySend does not allocate
}

// NewSender returns nil if the platform or connection type is unsupported. A nil Sender is valid
// and writes nothing. The supported platforms are linux/amd64 and linux/arm64.
func NewSender(c net.Conn) *Sender {
	var plain syscall.Conn
	switch c := c.(type) {
	case *net.TCPConn:
		plain = c
	case *net.UnixConn:
		plain = c
	}
	if plain == nil || !canWriteRaw {
		return nil
	}
	raw, err := plain.SyscallConn()
	if err != nil {
		return nil
	}
	s := &Sender{raw: raw}
	s.writeOnce = func(fd uintptr) bool {
		s.sent = writeNonblocking(fd, s.b)
		return true
	}
	return s
}

// TrySend returns the number of bytes of b that it wrote. The caller writes the rest with a regular
// Write, which blocks or returns the error. TrySend is not safe for concurrent use.
func (s *Sender) TrySend(b []byte) int {
	if s == nil || len(b) == 0 {
		return 0
	}
	s.b, s.sent = b, 0
	_ = s.raw.Write(s.writeOnce)
	s.b = nil
	return s.sent
}
