package frontend

import (
	"net"

	"unkai/internal/datapath/admission"
)

// A Conn is the sender of its batches (kv.Batch.Sender). The data path uses the sender to charge its memory,
// to queue it fairly, and to skip the requests of a client that has left.
var _ admission.Sender = (*Conn)(nil)

// Admission implements admission.Sender.
func (c *Conn) Admission() *admission.Client { return &c.admission }

// ExpectsReplies implements kv.BatchSender.
func (c *Conn) ExpectsReplies() bool { return !c.HasQuietWrites }

// HasClosed implements kv.BatchSender. A bulk loader may close its sending side long before its last
// replies. If it has gone, the next reply reveals that.
// A half-closed connection therefore counts as closed only if no further input is buffered.
func (c *Conn) HasClosed() bool {
	hasMoreInput := !c.in.isEmpty() || c.in.isFull() || !c.ahead.backlog.isEmpty()
	return c.hasPeerClosed(!hasMoreInput)
}

// Host implements kv.BatchSender.
func (c *Conn) Host() string {
	if addr, ok := c.nc.RemoteAddr().(*net.TCPAddr); ok {
		return addr.IP.String()
	}
	return "local"
}
