package replica

import (
	"cmp"
	"errors"
	"fmt"
	"sync"
	"time"

	"unkai"
	"unkai/internal/base/account"
	"unkai/internal/core/distance"
	"unkai/internal/core/peers"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/hold"
	"unkai/internal/monitor/latency"
	"unkai/internal/peer"
)

// This file carries a Call between nodes. A Remote sends it, and the Server on the other node runs it on
// its Local and responds. wire.go defines the messages. read_many.go and serve_reads.go have the message for
// many reads.
//
// A request normally runs on the goroutine that has received it. It gets its own goroutine while the store is
// device-bound (long_reads.go).

// Remote is a client for the replica on another node; see Remotes. It is safe for concurrent use.
// Read, Prepare, Accept, Merge and Fetch return true if the Call has already completed, successfully or not.
// Otherwise they notify Call.Done later.
type Remote struct {
	network peer.Network
	peers   peers.Source
	to      unkai.NodeID
	timeout time.Duration
	kind    peer.Kind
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
	return r.timeout + ExtraTimeout(bytes) + HopRoundTrips*r.network.RoundTrip(r.to)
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
	to   unkai.NodeID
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
	out.Kind = r.kind
	out.Timeout = r.callTimeout(len(out.Body))
	out.Done = out
	out.Optional = c.Optional
	out.Peers = nil
	if msg == msgPrepare || msg == msgAccept {
		out.Peers = r.peers
	}
	c.stage.Store(stageStarted)
	r.network.Call(r.to, &out.Call)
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
	if err == nil && c.Status == OK && (out.msg == msgRead || out.msg == msgPrepare) {
		c.copyValue() // The reply's buffer is reused
	}
	if err != nil {
		c.Status, c.Err = Failed, fmt.Errorf("node %v: %w", out.to, err)
		if out.msg.isWrite() && peer.MayHaveExecuted(err) {
			c.Status = Unknown
		}
	}
	out.call, out.Err = nil, nil
	if cap(out.Body)+cap(out.Reply) > maxPooledBuffer {
		*out = outboundCall{}
	}
	outboundPool.Put(out)
	c.signalDone()
}

// Server serves replica RPCs from other nodes. It implements peer.Handler.
type Server struct {
	Replica *Local
	// Hints returns the node's hint store, or nil if it has none yet.
	Hints func() *Hints
	// Holds tags the responses. It may be nil.
	Holds *hold.Table
	// Memory is charged with the values that wait for an fsync. It may be nil.
	Memory *account.Holder
	// OnNewerTopology is called with a node that has a newer topology. It must not block.
	OnNewerTopology func(unkai.NodeID)
	// OnRead, if set, is called for each message with reads.
	OnRead func()
	// OnGatewayRead, if set, restricts the server to the reads that gateways may send, and is
	// called for each.
	OnGatewayRead func(*Call)
	// Latencies, if set, records how long each valid request runs, also after Serve has returned. It
	// omits the wait for an fsync.
	Latencies *latency.Recorder
}

func (s *Server) startTimer() (timer latency.BatchTimer) {
	if s.Latencies != nil {
		timer = s.Latencies.Start(false /* mayWrite */)
	}
	return timer
}

func (s *Server) endTimer(timer latency.BatchTimer) {
	if s.Latencies != nil {
		s.Latencies.End(timer)
	}
}

var errReadOnly = errors.New("a gateway may only read from a replica")

// ReplicaOrHints returns the store for a bucket's always-writable keys: the replica if this node is
// one, or else the hint store.
func (s *Server) ReplicaOrHints(b unkai.Bucket) *Local {
	if s.Hints == nil || s.Replica.isMember(s.Replica.topology().Route(b)) {
		return s.Replica
	}
	if hints := s.Hints(); hints != nil {
		return hints.Local
	}
	return s.Replica // It responds with Fenced
}

// inboundCall is another node's Call that this replica is serving. Such calls are pooled.
type inboundCall struct {
	Call
	msg      msgType
	request  *peer.Request
	holds    *hold.Table
	response []byte
}

var inboundPool = sync.Pool{New: func() any { return new(inboundCall) }}

// Serve implements peer.Handler.
func (s *Server) Serve(req *peer.Request) {
	kind := msgType(wire.NewReader(req.Body).U8())
	if s.OnRead != nil && (kind == msgRead || kind == msgReadMany) {
		s.OnRead()
	}
	if kind == msgReadMany {
		s.serveReads(req)
		return
	}
	in := inboundPool.Get().(*inboundCall)
	in.request = req
	in.holds = s.Holds
	in.memory = s.Memory
	in.Done = in
	in.Buf = in.Buf[:0]
	in.Item = unkai.Item{}
	msg, err := readRequest(req.Body, &in.Call)
	if err == nil && int(in.Bucket) >= s.Replica.topology().Buckets {
		err = wire.ErrMalformed
	}
	if s.OnGatewayRead != nil && msg != msgRead {
		err = cmp.Or(err, errReadOnly)
	}
	if err != nil {
		req.RejectError(err)
		in.returnToPool()
		return
	}
	if s.OnGatewayRead != nil {
		s.OnGatewayRead(&in.Call)
	}
	in.msg = msg
	timer := s.startTimer()
	if !s.Replica.engine.IsDeviceBound() || !s.Replica.backgroundReads.tryStart() {
		s.runCall(in)
		s.endTimer(timer)
		return
	}
	go func() {
		defer s.Replica.backgroundReads.finish()
		s.runCall(in)
		s.endTimer(timer)
	}()
}

// runCall runs a valid request on the replica, and responds when it completes.
func (s *Server) runCall(in *inboundCall) {
	from, epoch := in.request.From, in.Epoch
	var done bool
	switch in.msg {
	case msgRead:
		done = s.Replica.Read(&in.Call)
	case msgPrepare:
		done = s.Replica.Prepare(&in.Call)
	case msgMerge:
		done = s.ReplicaOrHints(in.Bucket).Merge(&in.Call)
	case msgFetch:
		done = s.ReplicaOrHints(in.Bucket).Fetch(&in.Call)
	default:
		done = s.Replica.Accept(&in.Call)
	}
	if !done {
		return
	}
	// A replica that fences a call overwrites in.Epoch with its own epoch of the bucket.
	if in.Status == Fenced && epoch > in.Epoch && s.OnNewerTopology != nil {
		s.OnNewerTopology(from)
	}
	in.OnCallDone(&in.Call)
}

func (in *inboundCall) OnCallDone(*Call) {
	in.Hold = in.holds.Lookup(in.Hash)
	in.response = appendResponse(in.response[:0], in.msg, &in.Call)
	in.request.Respond(in.response)
	in.memory.Add(-in.takeCharge())
	in.returnToPool()
}

func (in *inboundCall) returnToPool() {
	in.request, in.holds = nil, nil
	in.Reset()
	if max(cap(in.Buf), cap(in.response)) > maxPooledBuffer {
		in.Buf, in.response = nil, nil
	}
	inboundPool.Put(in)
}
