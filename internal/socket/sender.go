package socket

import (
	"net"
	"syscall"
)

// Sender writes to a connection what can be written without waiting. So no goroutine is needed for
// it that waits, and the runtime is not told of a system call: from then on it would look every few
// microseconds whether that has come back.
type Sender struct {
	raw  syscall.RawConn
	b    []byte
	sent int
	once func(fd uintptr) bool
}

// NewSender is nil where that is not possible: then nothing is written.
func NewSender(c net.Conn) *Sender {
	var plain syscall.Conn
	switch c := c.(type) {
	case *net.TCPConn:
		plain = c
	case *net.UnixConn:
		plain = c
	}
	if plain == nil || !sends {
		return nil
	}
	raw, err := plain.SyscallConn()
	if err != nil {
		return nil
	}
	s := &Sender{raw: raw}
	s.once = func(fd uintptr) bool {
		s.sent = send(fd, s.b)
		return true
	}
	return s
}

// TrySend tells how much of b was written. Who writes the rest in the usual way waits, or hears why
// there is one. One goroutine at a time may write.
func (s *Sender) TrySend(b []byte) int {
	if s == nil || len(b) == 0 {
		return 0
	}
	s.b, s.sent = b, 0
	_ = s.raw.Write(s.once)
	s.b = nil
	return s.sent
}
