package eventual

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
)

const (
	// forgetEvery is how often the first replica of a bucket sees to its deletes. It is no
	// multiple of what others do every second, so that it does not meet sweeps all the time.
	forgetEvery = 5003 * time.Millisecond
	// forgetAge is how old a change is at least that others may forget about, in
	// milliseconds: so few that are under way have to be waited for.
	forgetAge = 5000
	// promiseLimit is how long a node waits for its own changes under way.
	promiseLimit = 2 * time.Second
)

// WatermarkRequest is what a node is asked for: that nothing of these buckets comes from it any more
// that is covered by a watermark, but what replicas hold.
type WatermarkRequest struct {
	Buckets []unkai.Bucket `json:"buckets"`
	Epochs  []unkai.Epoch  `json:"epochs"`
	Counter uint64         `json:"counter"`
	Seat    unkai.Seat     `json:"seat"`
}

// PromiseResponse says for which buckets it is so.
type PromiseResponse struct {
	Granted []bool `json:"yes"`
}

// WatermarkClient are the other nodes of the cluster, as far as deletes are concerned.
type WatermarkClient interface {
	// RequestPromise asks a node for a promise.
	RequestPromise(ctx context.Context, to unkai.NodeID, p *WatermarkRequest) (PromiseResponse, error)
	// SetWatermark has a replica store the watermark of buckets.
	SetWatermark(ctx context.Context, to unkai.NodeID, p *WatermarkRequest) error
}

// forgetting is what the first replica of a bucket remembers of its watermark.
type forgetting struct {
	mu     sync.Mutex
	rounds causal.WatermarkRounds
	// The round that goes on: all have promised, and the replicas are to be compared.
	epoch unkai.Epoch // 0: none does
	mark  unkai.Watermark
	since uint32 // compared at this moment or later
	ready bool   // and they are the same
}

// inFlight tells when all batches are over that run at some moment.
type inFlight struct {
	running [2]atomic.Int64
	turn    atomic.Uint32
	one     chan struct{} // has room for who waits, one at a time
}

func (f *inFlight) enter() *atomic.Int64 {
	n := &f.running[f.turn.Load()&1]
	n.Add(1)
	return n
}

// wait waits for those that run now. Who has read the turn and not entered yet is waited for
// by the second time.
func (f *inFlight) wait(ctx context.Context) error {
	select {
	case f.one <- struct{}{}:
		defer func() { <-f.one }()
	case <-ctx.Done():
		return ctx.Err()
	}
	for range 2 {
		old := &f.running[(f.turn.Add(1)-1)&1]
		for old.Load() > 0 {
			select {
			case <-ctx.Done():
				return ctx.Err()
			case <-time.After(time.Millisecond):
			}
		}
	}
	return nil
}

// HandlePromise promises what another node asks for, as far as it can be.
func (c *Coordinator) HandlePromise(ctx context.Context, p *WatermarkRequest) (PromiseResponse, error) {
	if len(p.Buckets) != len(p.Epochs) || p.Counter > replica.MaxPurgedCounter {
		return PromiseResponse{}, errPromise
	}
	// Later lives of this node begin above it.
	if err := c.cfg.ReserveBallot(unkai.MakeBallot(p.Counter+1, p.Seat)); err != nil {
		return PromiseResponse{}, err
	}
	hints := c.hints.Load()
	if hints == nil {
		return PromiseResponse{}, errPromise // there may be some from before
	}
	out := PromiseResponse{Granted: make([]bool, len(p.Buckets))}
	top, w := c.cfg.Topology(), unkai.Watermark{Counter: p.Counter, Seat: p.Seat}
	for i, b := range p.Buckets {
		if out.Granted[i] = int(b) < top.Buckets && top.Route(b).Epoch == p.Epochs[i]; out.Granted[i] {
			c.cfg.Local.PromiseWatermark(b, w)
			hints.PromiseWatermark(b, w)
		}
	}
	c.cfg.Local.WaitForInFlight()
	hints.WaitForInFlight()
	ctx, cancel := context.WithTimeout(ctx, promiseLimit)
	defer cancel()
	if err := c.running.wait(ctx); err != nil {
		return PromiseResponse{}, err
	}
	for i, b := range p.Buckets {
		out.Granted[i] = out.Granted[i] && !hints.HasHints(b)
	}
	return out, nil
}

var errPromise = errors.New("cannot promise the watermark: the request is invalid or the hint store is closed")

// HandleWatermark stores the watermark of buckets.
func (c *Coordinator) HandleWatermark(p *WatermarkRequest) error {
	if len(p.Buckets) != len(p.Epochs) {
		return errPromise
	}
	top := c.cfg.Topology()
	for i, b := range p.Buckets {
		if int(b) >= top.Buckets || top.Route(b).Epoch != p.Epochs[i] || !slices.Contains(top.Route(b).Members, c.cfg.Self) {
			continue
		}
		if err := c.cfg.Local.SetWatermark(b, unkai.Watermark{Counter: p.Counter, Seat: p.Seat}); err != nil {
			return err
		}
	}
	return nil
}

// RunWatermarks brings watermarks forward until the context ends, where deletes wait for that.
func (c *Coordinator) RunWatermarks(ctx context.Context, members WatermarkClient) {
	tick := time.NewTicker(forgetEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			c.AdvanceWatermarks(ctx, members)
		}
	}
}

// AdvanceWatermarks begins rounds for the buckets that need one, and stores the watermarks of those that
// came through.
func (c *Coordinator) AdvanceWatermarks(ctx context.Context, members WatermarkClient) {
	top := c.cfg.Topology()
	c.setWatermarks(ctx, top, members)
	now := clock(c.cfg.Now())
	p := WatermarkRequest{Counter: clock(c.cfg.Now() - forgetAge), Seat: top.MaxSeat}
	for b := range c.buckets {
		if b := unkai.Bucket(b); c.cfg.Local.PendingTombstones(b) > 0 && c.leads(top.Route(b)) && !c.forgetting[b].goes(top.Route(b).Epoch) {
			p.Buckets, p.Epochs = append(p.Buckets, b), append(p.Epochs, top.Route(b).Epoch)
			if n := c.cfg.Local.MaxTombstoneCounter(b); n > now && n <= replica.MaxPurgedCounter {
				p.Counter = max(p.Counter, n) // the clock may take hours to get there
			}
		}
	}
	if len(p.Buckets) == 0 || slices.ContainsFunc(top.Nodes, func(n topology.Node) bool { return n.ID != c.cfg.Self && !c.alive(n.ID) }) {
		return // what is away may hold what was deleted
	}
	yes := slices.Repeat([]bool{true}, len(p.Buckets))
	answers := make([]PromiseResponse, len(top.Nodes))
	var all sync.WaitGroup
	for i, n := range top.Nodes {
		all.Go(func() {
			if n.ID == c.cfg.Self {
				answers[i], _ = c.HandlePromise(ctx, &p) // without a yes it is a no
				return
			}
			answers[i], _ = members.RequestPromise(ctx, n.ID, &p)
		})
	}
	all.Wait()
	moment := c.moment.Add(1)
	for k, b := range p.Buckets {
		for _, a := range answers {
			yes[k] = yes[k] && len(a.Granted) == len(yes) && a.Granted[k]
		}
		if yes[k] {
			c.forgetting[b].begin(p.Epochs[k], unkai.Watermark{Counter: p.Counter, Seat: p.Seat}, moment)
		}
	}
}

// leads reports whether this node is the one that sees to the deletes of a bucket: the first
// replica, when all are there and it stays where it is.
func (c *Coordinator) leads(route *topology.Route) bool {
	return !route.Migrating && route.Members[0] == c.cfg.Self
}

// goes reports whether a round goes on, in that epoch.
func (f *forgetting) goes(at unkai.Epoch) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.epoch == at
}

func (f *forgetting) begin(at unkai.Epoch, w unkai.Watermark, now uint32) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.epoch, f.mark, f.since = at, w, now
	f.ready = false
}

// compared notes that all replicas hold the same, as of a moment.
func (f *forgetting) compared(at unkai.Epoch, moment uint32) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.epoch == at && moment >= f.since {
		f.ready = true
	}
}

// done is the watermark that the replicas may store, and in which epoch; 0: there is none yet.
func (f *forgetting) done() (at unkai.Epoch, w unkai.Watermark) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.ready {
		return 0, w
	}
	at, w = f.epoch, f.rounds.Complete(f.epoch, f.mark)
	f.epoch, f.ready = 0, false
	if w == (unkai.Watermark{}) {
		return 0, w
	}
	return at, w
}

// setWatermarks has replicas store the watermarks of rounds that are over.
func (c *Coordinator) setWatermarks(ctx context.Context, top *topology.Topology, members WatermarkClient) {
	type to struct {
		node unkai.NodeID
		mark unkai.Watermark
	}
	told := map[to]*WatermarkRequest{}
	for b := range c.forgetting {
		at, w := c.forgetting[b].done()
		route := top.Route(unkai.Bucket(b))
		if at == 0 || at != route.Epoch {
			continue
		}
		for _, id := range route.Members {
			p := told[to{id, w}]
			if p == nil {
				p = &WatermarkRequest{Counter: w.Counter, Seat: w.Seat}
				told[to{id, w}] = p
			}
			p.Buckets, p.Epochs = append(p.Buckets, unkai.Bucket(b)), append(p.Epochs, at)
		}
	}
	var all sync.WaitGroup
	for t, p := range told {
		all.Go(func() {
			if t.node == c.cfg.Self {
				_ = c.HandleWatermark(p) // the next round tells it again
				return
			}
			_ = members.SetWatermark(ctx, t.node, p)
		})
	}
	all.Wait()
}
