package replica

import (
	"cmp"
	"errors"
	"fmt"
	"sync"
	"time"

	"unkai"
	"unkai/internal/core/wire"
	"unkai/internal/peer"
)

// Remote is the replica of another node; see Remotes. It is safe for concurrent use.
type Remote struct {
	network peer.Network
	to      unkai.NodeID
	timeout time.Duration
	kind    peer.Kind
}

// What is large takes its time: a second for each 4 MiB, as slow disks and networks do.
const (
	largeFrom = 256 << 10
	slowest   = 4 << 20
)

// ExtraTimeout is how much longer something may take that stores so many bytes.
func ExtraTimeout(bytes int) time.Duration {
	return time.Duration(max(bytes-largeFrom, 0)) * (time.Second / slowest)
}

// Read is Local.Read at that node.
func (r *Remote) Read(c *Call) bool { return r.ask(askRead, c) }

// Prepare is Local.Prepare at that node.
func (r *Remote) Prepare(c *Call) bool { return r.ask(askPrepare, c) }

// Accept is Local.Accept at that node.
func (r *Remote) Accept(c *Call) bool { return r.ask(askAccept, c) }

// Merge is Local.Merge at that node.
func (r *Remote) Merge(c *Call) bool { return r.ask(askMerge, c) }

// Fetch is Local.Fetch at that node.
func (r *Remote) Fetch(c *Call) bool { return r.ask(askFetch, c) }

// trip is a Call on its way to another node and back.
type trip struct {
	peer.Call
	asked asked
	call  *Call
	to    unkai.NodeID
}

var trips = sync.Pool{New: func() any { return new(trip) }}

func (r *Remote) ask(a asked, c *Call) bool {
	c.Status, c.Err = Pending, nil
	t := trips.Get().(*trip)
	t.asked, t.call, t.to = a, c, r.to
	t.Body = appendQuestion(t.Body[:0], a, c)
	t.Kind, t.Timeout, t.Done = r.kind, r.timeout+ExtraTimeout(len(t.Body)), t
	c.stage.Store(stageStarted)
	r.network.Call(r.to, &t.Call)
	return c.told()
}

// maxTripKept is how large a buffer a pooled trip keeps, in bytes.
const maxTripKept = 64 << 10

// CallDone implements peer.Done.
func (t *trip) CallDone(*peer.Call) {
	c := t.call
	err := t.Err
	if err == nil {
		err = readAnswer(t.Reply, t.asked, c)
	}
	if err != nil {
		c.Status, c.Err = Failed, fmt.Errorf("node %v: %w", t.to, err)
		if t.asked != askRead && t.asked != askFetch && peer.MayHaveExecuted(err) {
			c.Status = Unknown
		}
	}
	t.call, t.Err = nil, nil
	if cap(t.Body)+cap(t.Reply) > maxTripKept {
		*t = trip{}
	}
	trips.Put(t)
	c.finish()
}

// Server answers for a replica what other nodes ask. It is a peer.Handler.
type Server struct {
	Replica *Local
	// Hints is what this node keeps for buckets of which it is no replica; nil: nothing yet.
	Hints func() *Local
	// OnNewerTopology hears of a node that knows a newer topology. It must not block.
	OnNewerTopology func(unkai.NodeID)
	// OnGatewayRead, if not nil, is for gateways: they may read, and it hears what one asks for.
	OnGatewayRead func(*Call)
}

// errReadOnly is for a gateway that wants more.
var errReadOnly = errors.New("a gateway may only read from a replica")

// ReplicaOrHints is who answers for the always writable keys of a bucket.
func (s *Server) ReplicaOrHints(b unkai.Bucket) *Local {
	if s.Hints == nil || s.Replica.member(s.Replica.topology().Route(b)) {
		return s.Replica
	}
	if hints := s.Hints(); hints != nil {
		return hints
	}
	return s.Replica // which does not hold it, and says so
}

// visit is a Call of another node.
type visit struct {
	Call
	asked   asked
	request *peer.Request
}

var visits = sync.Pool{New: func() any { return new(visit) }}

// Serve implements peer.Handler.
func (s *Server) Serve(q *peer.Request) {
	v := visits.Get().(*visit)
	v.request = q
	v.Done, v.Buf, v.Item = v, v.Buf[:0], unkai.Item{}
	a, err := readQuestion(q.Body, &v.Call)
	if err == nil && int(v.Bucket) >= s.Replica.topology().Buckets {
		err = wire.ErrMalformed
	}
	if s.OnGatewayRead != nil && (a != askRead || v.WantLineage) {
		err = cmp.Or(err, errReadOnly)
	}
	if err != nil {
		q.Reject(err.Error())
		v.recycle()
		return
	}
	if s.OnGatewayRead != nil {
		s.OnGatewayRead(&v.Call)
	}
	v.asked = a
	epoch := v.Epoch
	var now bool
	switch a {
	case askRead:
		now = s.Replica.Read(&v.Call)
	case askPrepare:
		now = s.Replica.Prepare(&v.Call)
	case askMerge:
		now = s.ReplicaOrHints(v.Bucket).Merge(&v.Call)
	case askFetch:
		now = s.ReplicaOrHints(v.Bucket).Fetch(&v.Call)
	default:
		now = s.Replica.Accept(&v.Call)
	}
	if !now {
		return
	}
	if v.Status == Fenced && epoch > v.Epoch && s.OnNewerTopology != nil {
		s.OnNewerTopology(q.From)
	}
	v.OnCallDone(&v.Call)
}

// OnCallDone implements Answered.
func (v *visit) OnCallDone(*Call) {
	buf := answers.Get().(*[]byte)
	*buf = appendAnswer((*buf)[:0], v.asked, &v.Call)
	v.request.Respond(*buf)
	if cap(*buf) <= maxTripKept {
		answers.Put(buf)
	}
	v.recycle()
}

var answers = sync.Pool{New: func() any { return new([]byte) }}

func (v *visit) recycle() {
	v.request = nil
	v.Reset()
	if cap(v.Buf) > maxTripKept {
		v.Buf = nil
	}
	visits.Put(v)
}
