package eventual

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"unkai"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

const (
	// handOverEvery is how often it is looked whether hints can be handed over.
	handOverEvery = 1013 * time.Millisecond
	// handOverBatch is how many are handed over at once.
	handOverBatch = 64
)

// RunHandoff hands hints over until the context ends.
func (c *Coordinator) RunHandoff(ctx context.Context) {
	tick := time.NewTicker(handOverEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			c.HandOffHints(ctx)
		}
	}
}

// HandOffHints gives what this node keeps for others to them, as far as they can be reached.
func (c *Coordinator) HandOffHints(ctx context.Context) {
	hints := c.hints.Load()
	if hints == nil {
		return
	}
	for b := range c.buckets {
		if ctx.Err() != nil {
			return
		}
		if b := unkai.Bucket(b); hints.HasHints(b) {
			c.handOver(ctx, hints, b)
		}
	}
}

// handOver gives the replicas of a bucket the hints of it. One is forgotten when as many hold
// it as are wanted: repair does the rest.
func (c *Coordinator) handOver(ctx context.Context, hints *replica.Local, b unkai.Bucket) {
	route := c.cfg.Topology().Route(b)
	if !slices.ContainsFunc(route.Members, func(id unkai.NodeID) bool { return id == c.cfg.Self || c.alive(id) }) {
		return
	}
	var some []store.Entry
	flush := func() {
		var all sync.WaitGroup
		for i := range some {
			all.Go(func() { c.handOne(hints, b, &some[i]) })
		}
		all.Wait()
		some = some[:0]
	}
	for e, err := range hints.EventualEntries(b) {
		if err != nil || ctx.Err() != nil {
			break // it will be tried again
		}
		some = append(some, e)
		if len(some) == handOverBatch {
			flush()
		}
	}
	flush()
	hints.RefreshHasHints(b)
}

// handOne hands one hint over, and forgets it if it has not changed meanwhile.
func (c *Coordinator) handOne(hints *replica.Local, b unkai.Bucket, e *store.Entry) {
	top := c.cfg.Topology()
	route := top.Route(b)
	_, want := top.KeyQuorum(e.Key)
	want = min(want, len(route.CurrentReplicas()))
	took := make(answers, len(route.Members))
	open, have := 0, 0
	for _, id := range route.Members {
		if id != c.cfg.Self && !c.alive(id) {
			continue
		}
		call := &replica.Call{
			Epoch: route.Epoch, Bucket: b, Hash: e.Hash, Key: e.Key, Done: took,
			Causal: &replica.CausalArgs{Record: e.Record, Reason: replica.MergeHandoff},
		}
		merge := c.cfg.Local.Merge
		if id != c.cfg.Self {
			merge = c.cfg.Remote(id).Merge
		}
		if open++; merge(call) {
			took <- call
		}
	}
	for range open {
		if call := <-took; call.Status == replica.OK {
			have++
		}
	}
	if have < max(want, 1) {
		return
	}
	c.OnRecordsDropped(b)              // first: nobody may change the key here as if this node had never done so
	if hints.DeleteHint(b, e) == nil { // else it stays, and is handed over again
		c.counters.handed.Add(1)
	}
}

// StoreHint keeps what this node holds of an always writable key for its replicas.
func (c *Coordinator) StoreHint(b unkai.Bucket, at unkai.Epoch, e *store.Entry) error {
	hints := c.hints.Load()
	if hints == nil {
		return errNoHints
	}
	took := make(answers, 1)
	call := &replica.Call{
		Epoch: at, Bucket: b, Hash: e.Hash, Key: e.Key, Done: took, Causal: &replica.CausalArgs{Record: e.Record, Reason: replica.MergeHandoff},
	}
	if !hints.Merge(call) {
		<-took
	}
	if call.Status != replica.OK {
		return fmt.Errorf("store a hint: %w", errors.Join(call.Err, errNoHints))
	}
	return nil
}

var errNoHints = errors.New("the hint store is unavailable")

// HasHints reports whether this node may have changes that their replicas lack.
func (c *Coordinator) HasHints() bool {
	hints := c.hints.Load()
	if hints == nil {
		return false
	}
	for b := range c.buckets {
		if hints.HasHints(unkai.Bucket(b)) {
			return true
		}
	}
	return false
}

// answers are those to calls, each of which has one.
type answers chan *replica.Call

// OnCallDone implements replica.Answered.
func (a answers) OnCallDone(c *replica.Call) { a <- c }
