package eventual

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/purge"
	"unkai/internal/core/register"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/sweep"
)

// This file sends the messages of a [purge.Leader] for each bucket of which this node is the first replica. In a
// watermark round, every node promises a watermark, and repair must then find the replicas identical. The promises of
// the next round confirm that comparison. After two confirmed rounds, the replicas store the watermark of the first,
// and may purge the tombstones that it covers.

const (
	// watermarkInterval is how often a bucket's first replica tries to advance its watermark. It is
	// not a whole number of seconds, so that it does not keep coinciding with sweeps.
	watermarkInterval = 5003 * time.Millisecond
	// watermarkLagMillis is how far a new watermark trails the clock, so that few in-flight writes
	// fall below it.
	watermarkLagMillis = 5000
)

// WatermarkRequest names a watermark for some buckets, each in an epoch.
type WatermarkRequest struct {
	Buckets []kv.Bucket `json:"buckets"`
	Epochs  []kv.Epoch  `json:"epochs"`
	Counter uint64      `json:"counter"`
	Seat    kv.Seat     `json:"seat"`
}

func (r *WatermarkRequest) addBucket(b kv.Bucket, epoch kv.Epoch) {
	r.Buckets = append(r.Buckets, b)
	r.Epochs = append(r.Epochs, epoch)
}

func (r *WatermarkRequest) watermark() kv.Watermark {
	return kv.Watermark{Counter: r.Counter, Seat: r.Seat}
}

// WatermarkClient sends the watermark RPCs to other nodes.
type WatermarkClient interface {
	// RequestPromise asks a node to promise a watermark.
	RequestPromise(ctx context.Context, to kv.NodeID, req *WatermarkRequest) (PromiseResponse, error)
	// SetWatermark makes a replica store a watermark.
	SetWatermark(ctx context.Context, to kv.NodeID, req *WatermarkRequest) error
}

// watermarkState guards a bucket's purge.Leader, and passes it only the comparisons that follow its promises.
type watermarkState struct {
	mu     sync.Mutex
	leader purge.Leader
	// The Coordinator.promiseSeq and the placement epoch of the current watermark round. That sequence number rises
	// after each collection of promises, and a comparison notes it when it starts. A comparison with a lower number has
	// therefore started too early.
	promiseSeq uint32
	placement  kv.Epoch
}

func (s *watermarkState) needsPromises(placement kv.Epoch) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.leader.NeedsPromises(placement)
}

// startRound records that all nodes have promised the round's watermark. It returns the watermark of an earlier round
// that the replicas may store now, or zero.
func (s *watermarkState) startRound(round purge.Round, seq uint32) (store kv.Watermark) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.promiseSeq, s.placement = seq, round.Placement
	return s.leader.OnPromised(round)
}

// markCompared records that a comparison that started at seq found all replicas identical in an epoch.
func (s *watermarkState) markCompared(epoch kv.Epoch, seq uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if epoch >= s.placement && seq >= s.promiseSeq {
		s.leader.OnCompared()
	}
}

// HandleWatermark stores the watermark for the requested buckets of which this node is a replica.
func (c *Coordinator) HandleWatermark(req *WatermarkRequest) error {
	if len(req.Buckets) != len(req.Epochs) {
		return errInvalidWatermark
	}
	top := c.cfg.Topology()
	for i, b := range req.Buckets {
		isCurrent := int(b) < top.Buckets && top.Route(b).Epoch == req.Epochs[i]
		if !isCurrent || !slices.Contains(top.Route(b).Members, c.cfg.Self) {
			continue
		}
		if err := c.cfg.Local.SetWatermark(b, req.watermark()); err != nil {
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

// AdvanceWatermarks starts a watermark round for each bucket that has pending tombstones and awaits no comparison.
// It makes the replicas store the watermarks that those watermark rounds confirm. Calls must not overlap.
func (c *Coordinator) AdvanceWatermarks(ctx context.Context, client WatermarkClient) {
	top := c.cfg.Topology()
	req := c.newPromiseRequest(top)
	isUnreachable := func(n topology.Node) bool { return n.ID != c.cfg.Self && !c.isLivePeer(n.ID) }
	if len(req.Buckets) == 0 || slices.ContainsFunc(top.Nodes, isUnreachable) {
		return
	}
	granted, promisers := c.collectPromises(ctx, top, req, client)
	seq := c.promiseSeq.Add(1)
	confirmed := map[kv.Bucket]kv.Watermark{}
	for i, b := range req.Buckets {
		if !granted[i] {
			continue
		}
		round := purge.Round{Placement: top.PlacementEpoch(b), Watermark: req.watermark(), Promisers: promisers}
		if w := c.watermarks[b].startRound(round, seq); w != (kv.Watermark{}) {
			confirmed[b] = w
		}
	}
	c.setWatermarks(ctx, top, confirmed, client)
}

// newPromiseRequest selects the buckets and the watermark of the next watermark round.
func (c *Coordinator) newPromiseRequest(top *topology.View) *WatermarkRequest {
	now := register.ClockCounter(c.cfg.Now())
	req := &WatermarkRequest{Counter: register.ClockCounter(c.cfg.Now() - watermarkLagMillis), Seat: top.MaxSeat}
	for i := range c.buckets {
		b := kv.Bucket(i)
		if top.DataLoss.RecordsDeletes(b) { // After a data loss, tombstones keep a backup from restoring deleted keys
			continue
		}
		hasTombstones := c.cfg.Local.Sweeps.PendingTombstones(b) > 0
		if hasTombstones && c.isWatermarkLeader(top.Route(b)) && c.watermarks[b].needsPromises(top.PlacementEpoch(b)) {
			req.addBucket(b, top.Route(b).Epoch)
			// A restarted node skips all counters that it may have used, so a tombstone can be far ahead of the clock.
			if n := c.cfg.Local.Sweeps.MaxTombstoneCounter(b); n > now && n <= sweep.MaxPurgedCounter {
				req.Counter = max(req.Counter, n) // The clock may take hours to reach n
			}
		}
	}
	return req
}

// isWatermarkLeader reports whether this node advances a bucket's watermark. The first replica
// does, unless the bucket is migrating.
func (c *Coordinator) isWatermarkLeader(route *topology.Route) bool {
	return !route.Migrating && route.Members[0] == c.cfg.Self
}

// collectPromises sends req to every member of the cluster. It reports which buckets all of them have promised.
func (c *Coordinator) collectPromises(
	ctx context.Context, top *topology.View, req *WatermarkRequest, client WatermarkClient,
) (granted []bool, promisers purge.Promisers) {
	responses := make([]PromiseResponse, len(top.Nodes))
	wait.ForEach(top.Nodes, func(i int, n topology.Node) {
		if n.ID == c.cfg.Self {
			responses[i], _ = c.HandlePromise(ctx, req) // An error leaves Granted empty, which denies all buckets
			return
		}
		responses[i], _ = client.RequestPromise(ctx, n.ID, req)
	})
	granted = slices.Repeat([]bool{true}, len(req.Buckets))
	for i, resp := range responses {
		promisers = promisers.With(top.Nodes[i].ID, resp.Process)
		for k := range granted {
			granted[k] = granted[k] && len(resp.Granted) == len(granted) && resp.Granted[k]
		}
	}
	return granted, promisers
}

// setWatermarks makes the replicas of each bucket store its watermark.
func (c *Coordinator) setWatermarks(
	ctx context.Context, top *topology.View, watermarks map[kv.Bucket]kv.Watermark, client WatermarkClient,
) {
	type target struct {
		node      kv.NodeID
		watermark kv.Watermark
	}
	requests := map[target]*WatermarkRequest{}
	for _, b := range slices.Sorted(maps.Keys(watermarks)) {
		route, w := top.Route(b), watermarks[b]
		for _, id := range route.Members {
			req := requests[target{id, w}]
			if req == nil {
				req = &WatermarkRequest{Counter: w.Counter, Seat: w.Seat}
				requests[target{id, w}] = req
			}
			req.addBucket(b, route.Epoch)
		}
	}
	var wg sync.WaitGroup
	for t, req := range requests {
		wg.Go(func() {
			if t.node == c.cfg.Self {
				_ = c.HandleWatermark(req) // The next watermark round sends it again
				return
			}
			_ = client.SetWatermark(ctx, t.node, req)
		})
	}
	wg.Wait()
}
