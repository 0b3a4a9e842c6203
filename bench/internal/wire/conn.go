package wire

import (
	"bufio"
	"context"
	"net"
	"time"
)

// readBufferLen lets one system call read a large reply.
const readBufferLen = 128 << 10

// Conn is a client's connection. It is not safe for concurrent use.
type Conn struct {
	net.Conn
	replies *bufio.Reader
}

// Dial connects to addr. Every use of the connection fails once lifetime has passed, so that a server that
// hangs cannot stop a benchmark.
func Dial(ctx context.Context, addr string, lifetime time.Duration) (*Conn, error) {
	c, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	if err := c.SetDeadline(time.Now().Add(lifetime)); err != nil {
		_ = c.Close() // The first error is the cause
		return nil, err
	}
	return &Conn{c, bufio.NewReaderSize(c, readBufferLen)}, nil
}

// Do runs an operation once. It stops at the first reply that is an error or a miss. After a [ReplyError] or
// [ErrMiss] for a single command, the connection is still usable.
func (c *Conn) Do(o *Operation) error {
	o.renumber()
	for _, r := range o.requests {
		if _, err := c.Write(r.encoded); err != nil {
			return err
		}
		for range r.replies {
			if err := r.skip(c); err != nil {
				return err
			}
		}
	}
	return nil
}
