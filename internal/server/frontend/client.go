package frontend

import (
	"crypto/tls"
	"net"

	"unkai/internal/base/socket"
	"unkai/internal/datapath/admission"
)

var _ admission.Sender = (*Conn)(nil)

// Admission implements admission.Sender.
func (c *Conn) Admission() *admission.Client { return &c.client }

// ExpectsReplies implements unkai.BatchSender.
func (c *Conn) ExpectsReplies() bool { return !c.HasQuietWrites }

// HasClosed implements unkai.BatchSender. A bulk loader may close its sending side long before its last
// replies. If it has gone, the next reply reveals that.
func (c *Conn) HasClosed() bool {
	hasMoreInput := c.r < c.w || c.w == len(c.buf) || len(c.ahead.backlog) > 0
	return c.hasPeerClosed(!hasMoreInput)
}

func (c *Conn) hasPeerClosed(includesHalfClosed bool) bool {
	state := socket.CheckPeer(c.plainConn())
	return state == socket.Closed || (state == socket.HalfClosed && includesHalfClosed)
}

// plainConn returns the connection below TLS.
func (c *Conn) plainConn() net.Conn {
	if t, ok := c.nc.(*tls.Conn); ok {
		return t.NetConn()
	}
	return c.nc
}

// Host implements unkai.BatchSender.
func (c *Conn) Host() string {
	if addr, ok := c.nc.RemoteAddr().(*net.TCPAddr); ok {
		return addr.IP.String()
	}
	return "local"
}
