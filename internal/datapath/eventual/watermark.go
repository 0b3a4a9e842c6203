package eventual

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/base/wait"
	"unkai/internal/core/causal"
	"unkai/internal/core/register"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/sweep"
)

// A tombstone of an always-writable key can be purged once its bucket's watermark covers it. The bucket's first
// replica advances the watermark in rounds: it collects a promise from every node, waits until repair has found the
// replicas identical, and tells the replicas to store the watermark of the previous round. A watermark
// therefore needs two rounds. These rounds and promises are not those of Paxos. causal/purge.go has the safety
// argument.
//
// A watermark is a counter below which all replicas have merged all writes to a bucket. Each write has a dot,
// which consists of a counter and the seat, or proposer ID, of its node. A watermark also records the highest seat
// that the topology has assigned. That excludes the writes of nodes that join later, whose clocks may be slow.

const (
	// watermarkInterval is how often a bucket's first replica tries to advance its watermark. It is
	// not a whole number of seconds, so that it does not keep coinciding with sweeps.
	watermarkInterval = 5003 * time.Millisecond
	// watermarkLagMillis is how far a new watermark trails the clock, so that few in-flight writes
	// fall below it.
	watermarkLagMillis = 5000
	// promiseTimeout limits how long a node waits for its in-flight writes before it promises.
	// It is below peer.DefaultCallTimeout, so that the caller still gets the error.
	promiseTimeout = 2 * time.Second
)

// WatermarkRequest names a watermark for some buckets, each in an epoch. A node that promises the
// watermark introduces no more writes below it, beyond those that the replicas already hold.
type WatermarkRequest struct {
	Buckets []unkai.Bucket `json:"buckets"`
	Epochs  []unkai.Epoch  `json:"epochs"`
	Counter uint64         `json:"counter"`
	Seat    unkai.Seat     `json:"seat"`
}

func (r *WatermarkRequest) addBucket(b unkai.Bucket, epoch unkai.Epoch) {
	r.Buckets = append(r.Buckets, b)
	r.Epochs = append(r.Epochs, epoch)
}

// PromiseResponse reports, for each requested bucket, whether the node promised the watermark.
type PromiseResponse struct {
	Granted []bool `json:"yes"`
}

// WatermarkClient sends the watermark RPCs to other nodes.
type WatermarkClient interface {
	// RequestPromise asks a node to promise a watermark.
	RequestPromise(ctx context.Context, to unkai.NodeID, req *WatermarkRequest) (PromiseResponse, error)
	// SetWatermark makes a replica store a watermark.
	SetWatermark(ctx context.Context, to unkai.NodeID, req *WatermarkRequest) error
}

// watermarkState tracks a bucket's watermark rounds on its first replica.
// A round is valid in one placement epoch, which is the bucket's epoch as if there had been no flushes.
type watermarkState struct {
	mu     sync.Mutex // Guards all fields
	rounds causal.WatermarkRounds
	// The current round: all nodes have promised, and repair must still compare the replicas.
	epoch      unkai.Epoch // The placement epoch, or 0 if there is no round
	watermark  unkai.Watermark
	promiseSeq uint32 // Only comparisons that start at or after this Coordinator.promiseSeq count
	ready      bool   // Such a comparison found the replicas identical
}

// batchTracker lets a caller wait for the batches that are currently running.
type batchTracker struct {
	running    [2]atomic.Int64 // The running batches, by the parity of the phase in which they started
	phase      atomic.Uint32
	waiterSlot chan struct{} // Semaphore that admits one waiter at a time
}

// registerBatch counts a batch. The caller must decrement the returned counter when the batch ends.
func (t *batchTracker) registerBatch() *atomic.Int64 {
	n := &t.running[t.phase.Load()&1]
	n.Add(1)
	return n
}

// waitForRunning waits for the batches that are running now. It flips the phase twice, to cover a
// batch that has read the phase but not yet incremented its counter.
func (t *batchTracker) waitForRunning(ctx context.Context) error {
	select {
	case t.waiterSlot <- struct{}{}:
		defer func() { <-t.waiterSlot }()
	case <-ctx.Done():
		return ctx.Err()
	}
	for range 2 {
		old := &t.running[(t.phase.Add(1)-1)&1]
		for old.Load() > 0 {
			if err := wait.Sleep(ctx, time.Millisecond); err != nil {
				return err
			}
		}
	}
	return nil
}

// HandlePromise promises the watermark for each requested bucket whose epoch matches and for which
// this node has no hints. It rejects a counter above sweep.MaxPurgedCounter, which keeps counters free for new writes.
func (c *Coordinator) HandlePromise(ctx context.Context, req *WatermarkRequest) (PromiseResponse, error) {
	if len(req.Buckets) != len(req.Epochs) || req.Counter > sweep.MaxPurgedCounter {
		return PromiseResponse{}, errPromise
	}
	// After a restart, this node's dots must still exceed the watermark.
	if err := c.cfg.ReserveBallot(unkai.MakeBallot(req.Counter+1, req.Seat)); err != nil {
		return PromiseResponse{}, err
	}
	hints := c.hints.Load()
	if hints == nil {
		return PromiseResponse{}, errPromise // The closed store may hold hints from before a restart
	}
	out := PromiseResponse{Granted: make([]bool, len(req.Buckets))}
	top, w := c.cfg.Topology(), unkai.Watermark{Counter: req.Counter, Seat: req.Seat}
	for i, b := range req.Buckets {
		out.Granted[i] = int(b) < top.Buckets && top.Route(b).Epoch == req.Epochs[i]
		if out.Granted[i] {
			// Until the process exits, both stores now reject replicated writes that have nothing newer than w. Such
			// a delayed write could otherwise restore a value whose tombstone has been purged. If this node
			// restarts, the next round renews the promise.
			c.cfg.Local.PromiseWatermark(b, w)
			hints.PromiseWatermark(b, w)
		}
	}
	c.cfg.Local.WaitForInFlight()
	hints.WaitForInFlight()
	ctx, cancel := context.WithTimeout(ctx, promiseTimeout)
	defer cancel()
	if err := c.running.waitForRunning(ctx); err != nil {
		return PromiseResponse{}, err
	}
	for i, b := range req.Buckets {
		out.Granted[i] = out.Granted[i] && !hints.HasHints(b)
	}
	return out, nil
}

var errPromise = errors.New("cannot promise the watermark: the request is invalid or the hint store is closed")

// HandleWatermark stores the watermark for the requested buckets of which this node is a replica.
func (c *Coordinator) HandleWatermark(req *WatermarkRequest) error {
	if len(req.Buckets) != len(req.Epochs) {
		return errPromise
	}
	top := c.cfg.Topology()
	for i, b := range req.Buckets {
		if int(b) >= top.Buckets || top.Route(b).Epoch != req.Epochs[i] || !slices.Contains(top.Route(b).Members, c.cfg.Self) {
			continue
		}
		if err := c.cfg.Local.SetWatermark(b, unkai.Watermark{Counter: req.Counter, Seat: req.Seat}); err != nil {
			return err
		}
	}
	return nil
}

// RunWatermarks calls AdvanceWatermarks periodically until ctx is done.
func (c *Coordinator) RunWatermarks(ctx context.Context, client WatermarkClient) {
	for range wait.Ticks(ctx.Done(), watermarkInterval) {
		c.AdvanceWatermarks(ctx, client)
	}
}

// AdvanceWatermarks stores the watermarks of completed rounds, and starts rounds for the buckets
// that have pending tombstones.
func (c *Coordinator) AdvanceWatermarks(ctx context.Context, client WatermarkClient) {
	top := c.cfg.Topology()
	c.setWatermarks(ctx, top, client)
	now := register.ClockCounter(c.cfg.Now())
	req := WatermarkRequest{Counter: register.ClockCounter(c.cfg.Now() - watermarkLagMillis), Seat: top.MaxSeat}
	for b := range c.buckets {
		b := unkai.Bucket(b)
		if top.DataLoss.RecordsDeletes(b) { // After a data loss, tombstones keep a backup from restoring deleted keys
			continue
		}
		hasTombstones := c.cfg.Local.Sweeps.PendingTombstones(b) > 0
		if hasTombstones && c.isWatermarkLeader(top.Route(b)) && !c.watermarks[b].hasRound(top.PlacementEpoch(b)) {
			req.addBucket(b, top.Route(b).Epoch)
			if n := c.cfg.Local.Sweeps.MaxTombstoneCounter(b); n > now && n <= sweep.MaxPurgedCounter {
				req.Counter = max(req.Counter, n) // The clock may take hours to reach n
			}
		}
	}
	isUnreachable := func(n topology.Node) bool { return n.ID != c.cfg.Self && !c.isLivePeer(n.ID) }
	if len(req.Buckets) == 0 || slices.ContainsFunc(top.Nodes, isUnreachable) {
		return // An unreachable node may hold deleted values
	}
	granted := slices.Repeat([]bool{true}, len(req.Buckets))
	responses := make([]PromiseResponse, len(top.Nodes))
	wait.ForEach(top.Nodes, func(i int, n topology.Node) {
		if n.ID == c.cfg.Self {
			responses[i], _ = c.HandlePromise(ctx, &req) // An error leaves Granted empty, which denies all buckets
			return
		}
		responses[i], _ = client.RequestPromise(ctx, n.ID, &req)
	})
	seq := c.promiseSeq.Add(1)
	for k, b := range req.Buckets {
		for _, resp := range responses {
			granted[k] = granted[k] && len(resp.Granted) == len(granted) && resp.Granted[k]
		}
		if granted[k] {
			c.watermarks[b].startRound(top.PlacementEpoch(b), unkai.Watermark{Counter: req.Counter, Seat: req.Seat}, seq)
		}
	}
}

// isWatermarkLeader reports whether this node advances a bucket's watermark. The first replica
// does, unless the bucket is migrating.
func (c *Coordinator) isWatermarkLeader(route *topology.Route) bool {
	return !route.Migrating && route.Members[0] == c.cfg.Self
}

func (s *watermarkState) hasRound(epoch unkai.Epoch) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.epoch == epoch
}

func (s *watermarkState) startRound(epoch unkai.Epoch, w unkai.Watermark, seq uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.epoch = epoch
	s.watermark = w
	s.promiseSeq = seq
	s.ready = false
}

// markCompared records that a comparison that started at seq found all replicas identical. If the
// placement has changed before epoch, setWatermarks discards the round.
func (s *watermarkState) markCompared(epoch unkai.Epoch, seq uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.epoch != 0 && epoch >= s.epoch && seq >= s.promiseSeq {
		s.ready = true
	}
}

// finishRound ends the round if it is ready, and returns the watermark to store and its epoch. The
// epoch is 0 if there is nothing to store yet.
func (s *watermarkState) finishRound() (epoch unkai.Epoch, w unkai.Watermark) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.ready {
		return 0, w
	}
	epoch = s.epoch
	w = s.rounds.Complete(s.epoch, s.watermark)
	s.epoch = 0
	s.ready = false
	if w == (unkai.Watermark{}) {
		return 0, w
	}
	return epoch, w
}

// setWatermarks ends the rounds that are ready, and makes the replicas store the watermark of each previous
// round (causal.WatermarkRounds.Complete). One round is not enough, because a write made during it may be based
// on a record from before its comparison. The next round waits for that write.
func (c *Coordinator) setWatermarks(ctx context.Context, top *topology.View, client WatermarkClient) {
	type target struct {
		node      unkai.NodeID
		watermark unkai.Watermark
	}
	requests := map[target]*WatermarkRequest{}
	for b := range c.watermarks {
		epoch, w := c.watermarks[b].finishRound()
		route := top.Route(unkai.Bucket(b))
		if epoch == 0 || epoch != top.PlacementEpoch(unkai.Bucket(b)) {
			continue
		}
		for _, id := range route.Members {
			req := requests[target{id, w}]
			if req == nil {
				req = &WatermarkRequest{Counter: w.Counter, Seat: w.Seat}
				requests[target{id, w}] = req
			}
			req.addBucket(unkai.Bucket(b), route.Epoch)
		}
	}
	var wg sync.WaitGroup
	for t, req := range requests {
		wg.Go(func() {
			if t.node == c.cfg.Self {
				_ = c.HandleWatermark(req) // The next round sends it again
				return
			}
			_ = client.SetWatermark(ctx, t.node, req)
		})
	}
	wg.Wait()
}
