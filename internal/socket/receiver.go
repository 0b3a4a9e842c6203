// Package socket reads from connections and writes to them with as few system calls as the kernel
// allows, and does not tell the runtime of those that never wait.
package socket

import (
	"errors"
	"io"
	"net"
	"os"
	"syscall"
)

// ReadLoop reads from c into what room gives, and tells came how much that was, until c ends or came
// fails. It saves a system call where came reports that something was written to c since: the kernel
// does not say that a reset has come with the last bytes, and wakes nobody for it again, but then
// nothing can be written. Whoever closes c waits until came is through, so nobody may do that for
// whom came may wait.
func ReadLoop(c net.Conn, room func() []byte, came func(n int) (written bool, err error)) error {
	if r := NewReceiver(c); r != nil {
		return r.ReadLoop(room, came)
	}
	for {
		n, err := c.Read(room())
		if n > 0 {
			if _, failed := came(n); failed != nil {
				return failed
			}
		}
		if err != nil {
			return err
		}
	}
}

// Receiver reads from a TCP connection, and has the kernel say whether there is more: so nobody
// has to ask again only to hear that there is nothing yet.
type Receiver struct {
	raw syscall.RawConn
	notes
}

// NewReceiver is nil where the kernel does not say that, or c is no plain TCP connection: then it
// is read in the usual way.
func NewReceiver(c net.Conn) *Receiver {
	plain, ok := c.(*net.TCPConn)
	if !ok {
		return nil
	}
	raw, ok := tells(plain)
	if !ok {
		return nil
	}
	return &Receiver{raw: raw}
}

// ReadLoop is Read for this connection.
func (r *Receiver) ReadLoop(room func() []byte, came func(n int) (written bool, err error)) error {
	var ended error
	b := room()
	err := r.raw.Read(func(fd uintptr) bool {
		for {
			n, more, err := r.receive(fd, b)
			written := false
			switch {
			case errors.Is(err, syscall.EAGAIN):
				return false // the runtime calls again when there is something
			case errors.Is(err, syscall.EINTR):
				continue
			case err != nil:
				err = &net.OpError{Op: "read", Net: "tcp", Err: os.NewSyscallError("recvmsg", err)}
			case n == 0:
				err = io.EOF
			default:
				written, err = came(n)
			}
			if ended = err; err != nil {
				return true
			}
			if b = room(); !more && written {
				return false
			}
		}
	})
	if ended != nil {
		return ended
	}
	return err
}
