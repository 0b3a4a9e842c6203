package replica

import (
	"fmt"
	"sync"
	"time"

	"unkai/internal/core/distance"
	"unkai/internal/core/kv"
	"unkai/internal/peer"
)

// This file sends a Call to another node, whose Server runs it. wire.go defines the messages, and many.go the message
// for many calls.

// Remote is a client for the replica on another node; see Remotes. It is safe for concurrent use.
// Read, Prepare, Accept, Merge and Fetch return true if the Call has already completed, successfully or not.
// Otherwise they notify Call.Done later.
type Remote struct {
	cfg *Remotes
	to  kv.NodeID
}

// Large writes get an extra second per 4 MiB, to allow for slow disks and networks.
const (
	largeWriteBytes   = 256 << 10
	minBytesPerSecond = 4 << 20
)

// ExtraTimeout returns the additional timeout for a write of the given size.
func ExtraTimeout(bytes int) time.Duration {
	return time.Duration(max(bytes-largeWriteBytes, 0)) * (time.Second / minBytesPerSecond)
}

// TransferTime returns how much later than a small message a message of the given size may arrive
// on a healthy link.
func TransferTime(bytes int, roundTrip time.Duration) time.Duration {
	return ExtraTimeout(bytes) + distance.SlowStart(bytes, roundTrip)
}

// HopRoundTrips is the number of round trips that a timeout allows for one RPC: four to open the
// bulk connection with TLS, seven for the slow start of 1 MiB, and one for the response. It applies
// to small requests too, because their response may be large or may queue behind a large one.
const HopRoundTrips = 12

// callTimeout returns the timeout for a request of the given size.
func (r *Remote) callTimeout(bytes int) time.Duration {
	return r.cfg.Timeout + ExtraTimeout(bytes) + HopRoundTrips*r.cfg.Network.RoundTrip(r.to)
}

// Read calls Local.Read on the remote node.
func (r *Remote) Read(c *Call) bool { return r.sendRequest(msgRead, c) }

// Prepare calls Local.Prepare on the remote node.
func (r *Remote) Prepare(c *Call) bool { return r.sendRequest(msgPrepare, c) }

// Accept calls Local.Accept on the remote node.
func (r *Remote) Accept(c *Call) bool { return r.sendRequest(msgAccept, c) }

// Merge calls Local.Merge on the remote node.
func (r *Remote) Merge(c *Call) bool { return r.sendRequest(msgMerge, c) }

// Fetch calls Local.Fetch on the remote node.
func (r *Remote) Fetch(c *Call) bool { return r.sendRequest(msgFetch, c) }

// outboundCall is a Call in flight to another node. Such calls are pooled.
type outboundCall struct {
	peer.Call
	msg  msgType
	call *Call
	to   kv.NodeID
}

var outboundPool = sync.Pool{New: func() any { return new(outboundCall) }}

// sendRequest sends c, and reports whether it has already completed.
func (r *Remote) sendRequest(msg msgType, c *Call) bool {
	c.Status, c.Err = Pending, nil
	out := outboundPool.Get().(*outboundCall)
	out.msg = msg
	out.call = c
	out.to = r.to
	out.Body = appendRequest(out.Body[:0], msg, c)
	out.Kind = r.cfg.kind()
	out.Timeout = r.callTimeout(len(out.Body))
	out.Done = out
	out.Optional = c.Optional
	out.Peers = nil
	if msg == msgPrepare || msg == msgAccept {
		out.Peers = r.cfg.Peers
	}
	c.stage.Store(stageStarted)
	r.cfg.Network.Call(r.to, &out.Call)
	return c.isDoneOrDefer()
}

// maxPooledBuffer is the largest buffer that a pool retains, in bytes. Without a limit, a few large values
// would leave a large buffer in every pooled call.
const maxPooledBuffer = 512 << 10

func (out *outboundCall) CallDone(*peer.Call) {
	c := out.call
	err := out.Err
	if err == nil {
		err = readResponse(out.Reply, out.msg, c)
	}
	if err != nil {
		c.failRemotely(out.msg, out.to, err)
	} else if c.Status == OK && (out.msg == msgRead || out.msg == msgPrepare) {
		c.copyValue() // The reply's buffer is reused
	}
	out.call, out.Err = nil, nil
	if cap(out.Body)+cap(out.Reply) > maxPooledBuffer {
		*out = outboundCall{}
	}
	outboundPool.Put(out)
	c.signalDone()
}

// failRemotely sets the status of a call that has no valid response.
func (c *Call) failRemotely(msg msgType, to kv.NodeID, err error) {
	c.Status, c.Err = Failed, fmt.Errorf("node %v: %w", to, err)
	if msg.isWrite() && peer.MayHaveExecuted(err) {
		c.Status = Unknown
	}
}
