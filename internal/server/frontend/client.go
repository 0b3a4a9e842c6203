package frontend

import (
	"crypto/tls"
	"net"

	"unkai"
	"unkai/internal/base/socket"
)

var _ unkai.BatchSender = (*Conn)(nil)

// ExpectsReplies implements unkai.BatchSender.
func (c *Conn) ExpectsReplies() bool { return !c.HasQuietWrites }

// HasClosed implements unkai.BatchSender.
func (c *Conn) HasClosed() bool {
	if t, ok := c.nc.(*tls.Conn); ok {
		return socket.HasPeerClosed(t.NetConn())
	}
	return socket.HasPeerClosed(c.nc)
}

// Host implements unkai.BatchSender.
func (c *Conn) Host() string {
	if addr, ok := c.nc.RemoteAddr().(*net.TCPAddr); ok {
		return addr.IP.String()
	}
	return "local"
}
