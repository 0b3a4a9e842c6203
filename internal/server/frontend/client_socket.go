package frontend

import (
	"context"
	"crypto/tls"
	"net"

	"unkai/internal/base/socket"
)

// clientSocket is the network connection to a client. Its fields are immutable, so any goroutine may use it.
type clientSocket struct {
	nc     net.Conn           // TCP, TLS or a Unix socket
	cancel context.CancelFunc // Ends the connection's waits for memory and admission
}

// NetConn returns the network connection, for its addresses.
func (s *clientSocket) NetConn() net.Conn { return s.nc }

// plainConn returns the connection below TLS.
func (s *clientSocket) plainConn() net.Conn {
	if t, ok := s.nc.(*tls.Conn); ok {
		return t.NetConn()
	}
	return s.nc
}

// hasPeerClosed reports whether the client has closed the connection. A half-closed connection is one
// whose client has stopped sending but may still read.
func (s *clientSocket) hasPeerClosed(includesHalfClosed bool) bool {
	state := socket.CheckPeer(s.plainConn())
	return state == socket.Closed || (state == socket.HalfClosed && includesHalfClosed)
}

// countUnsent returns the written bytes that the client's host has yet to receive.
func (s *clientSocket) countUnsent() (int, error) { return socket.CountUnsent(s.plainConn()) }

// hasUnsentReplies reports whether replies are still in flight after closeWrite.
func (s *clientSocket) hasUnsentReplies() bool {
	n, err := s.countUnsent()
	return err == nil && n > 1 // The FIN counts as a byte
}

// closeWrite shuts down the write side and reports whether it succeeded.
func (s *clientSocket) closeWrite() bool {
	defer socket.SetCork(s.plainConn(), false) // With TLS, CloseWrite only writes an alert
	closer, ok := s.nc.(interface{ CloseWrite() error })
	return ok && closer.CloseWrite() == nil
}

// forceClose closes the connection without blocking. The connection's goroutine notices when its read fails.
// forceClose bypasses TLS, whose Close would send an alert and block on a client that does not read.
func (s *clientSocket) forceClose() {
	s.cancel()
	nc := s.plainConn()
	go func() { _ = nc.Close() }() // Close waits for the reader, which may be executing a request
}
