// Package socket reads and writes connections with as few system calls as the kernel allows. It
// issues non-blocking calls directly, bypassing the Go scheduler's system call bookkeeping.
// docs/decisions/requests.md#connections records the gain.
//
// [Receiver] reads and [Sender] writes. closed.go inspects a socket without reading from it. The other files hold the
// code for each platform and for the race detector.
package socket

import (
	"errors"
	"io"
	"net"
	"os"
	"syscall"
)

// ReadLoop repeatedly reads from c into the buffer that nextBuf returns and passes the byte count
// to onRead, until a read or onRead fails.
//
// If the socket is drained and onRead reports that it wrote to c, ReadLoop skips the read that
// would return EAGAIN. Without a write, that read is needed to detect a reset. If a reset arrives together with the
// last bytes, the read of those bytes does not report it, and the kernel does not signal it again. A successful write
// shows that there was no such reset.
//
// Closing c blocks until onRead returns, so onRead must never wait for a goroutine that closes c.
func ReadLoop(c net.Conn, nextBuf func() []byte, onRead func(n int) (written bool, err error)) error {
	if r := NewReceiver(c); r != nil {
		return r.ReadLoop(nextBuf, onRead)
	}
	for {
		n, err := c.Read(nextBuf())
		if n > 0 {
			if _, callbackErr := onRead(n); callbackErr != nil {
				return callbackErr
			}
		}
		if err != nil {
			return err
		}
	}
}

// Receiver reads from a TCP connection and uses TCP_INQ to learn whether more input is queued. This
// saves the read that would only return EAGAIN, which adds about 18% to the CPU time of a request.
type Receiver struct {
	// OnWait, if set, is called before ReadLoop waits for input. ReadLoop then asks for its buffer again.
	// An idle connection can therefore release its buffer in OnWait.
	OnWait func()

	raw syscall.RawConn
	fd  uintptr // Valid while ReadLoop calls onRead
	recvState
}

// NewReceiver returns nil if c is not a plain TCP connection or the kernel lacks TCP_INQ. The
// caller then uses c.Read.
func NewReceiver(c net.Conn) *Receiver {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return nil
	}
	raw, ok := enableTCPInq(tcp)
	if !ok {
		return nil
	}
	return &Receiver{raw: raw}
}

// TryRead reads input that is already waiting into b, which must not be empty. It returns 0 if there
// is none or the read fails. Only the onRead function of a running ReadLoop may call it.
func (r *Receiver) TryRead(b []byte) int {
	n, _, _ := r.recvNonblocking(r.fd, b)
	return n
}

// ReadLoop is like the function ReadLoop, for r's connection.
func (r *Receiver) ReadLoop(nextBuf func() []byte, onRead func(n int) (written bool, err error)) error {
	var loopErr error
	b := nextBuf()
	wait := func() bool {
		if r.OnWait != nil {
			b = nil
			r.OnWait()
		}
		return false
	}
	err := r.raw.Read(func(fd uintptr) bool {
		r.fd = fd
		if b == nil {
			b = nextBuf()
		}
		for {
			n, more, err := r.recvNonblocking(fd, b)
			written := false
			switch {
			case errors.Is(err, syscall.EAGAIN):
				return wait() // The runtime calls again when the socket is readable
			case errors.Is(err, syscall.EINTR):
				continue
			case err != nil:
				err = &net.OpError{Op: "read", Net: "tcp", Err: os.NewSyscallError("recvmsg", err)}
			case n == 0:
				err = io.EOF
			default:
				written, err = onRead(n)
			}
			loopErr = err
			if err != nil {
				return true
			}
			b = nextBuf()
			if !more && written {
				return wait()
			}
		}
	})
	if loopErr != nil {
		return loopErr
	}
	return err
}
