// Package nsstats counts what there is of each namespace at a node.
package nsstats

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// CountRequest asks a node how many keys of a namespace it holds, be they only kept for others. It
// is asked again, with the same Run, until the answer is Done.
type CountRequest struct {
	ID     int64  `json:"run"`
	Prefix []byte `json:"prefix"`
	// Epoch from which on it is to count; in the answer that under which it has.
	Epoch unkai.Epoch `json:"epoch"`
	Keys  int64       `json:"keys"` // at least, if they are Most
	// Done, in a question: nothing is to be counted, but the node has to have come to Epoch.
	Done  bool   `json:"done"`
	Error string `json:"why,omitempty"` // it cannot count them now
}

// MaxCount is up to how many keys are counted to tell whether there are any.
const MaxCount = 10_000

// Config is what a Counter needs. All of it is wanted.
type Config struct {
	Replica  *replica.Local
	Hints    func() *replica.Local // nil while there are none
	Topology func() *topology.Topology
	// IsCoordinator reports whether this node is the first that answers for a bucket.
	IsCoordinator func(unkai.Bucket) bool
	Writes        func() int64 // to the store, so far
	Now           func() int64 // milliseconds since 1970
}

// Counter counts keys and operations.
type Counter struct {
	Config
	last    atomic.Pointer[tally] // nil: keys have yet to be counted
	traffic traffic

	mu    sync.Mutex
	asked CountRequest // last, with what is known of the answer
	begin chan struct{}
}

// New is a Counter that has counted nothing.
func New(cfg Config) *Counter { return &Counter{Config: cfg, begin: make(chan struct{}, 1)} }

var errBehind = errors.New("this node has not reached that epoch yet")

// HandleCount answers a question, or has the answer be found. Who asks another one takes the place
// of who asked before.
func (c *Counter) HandleCount(q CountRequest) (CountRequest, error) {
	if c.Topology().Epoch < q.Epoch {
		return q, errBehind
	}
	if q.Done {
		return q, nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.asked.ID == q.ID && bytes.Equal(c.asked.Prefix, q.Prefix) && c.asked.Epoch >= q.Epoch {
		return c.asked, nil
	}
	c.asked = CountRequest{ID: q.ID, Prefix: q.Prefix, Epoch: q.Epoch}
	select {
	case c.begin <- struct{}{}:
	default:
	}
	return c.asked, nil
}

// Run counts until the context ends.
func (c *Counter) Run(ctx context.Context) {
	var all sync.WaitGroup
	all.Go(func() { c.runTally(ctx) })
	defer all.Wait()
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.begin:
		}
		c.mu.Lock()
		q := c.asked
		c.mu.Unlock()
		a := c.count(ctx, q)
		c.mu.Lock()
		if c.asked.same(&q) {
			c.asked = a
		}
		c.mu.Unlock()
	}
}

func (q *CountRequest) same(o *CountRequest) bool {
	return q.ID == o.ID && q.Epoch == o.Epoch && bytes.Equal(q.Prefix, o.Prefix)
}

// stopping: what was counted until then says nothing of the rest.
const stopping = "the node is stopping"

// hintsOpen is how often it is looked whether there are hints.
const hintsOpen = 100 * time.Millisecond

// stillAsked reports whether nobody has asked anything else.
func (c *Counter) stillAsked(q *CountRequest) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.asked.same(q)
}

// count counts the keys that a namespace has here, or would have.
func (c *Counter) count(ctx context.Context, q CountRequest) CountRequest {
	top := c.Topology()
	a := CountRequest{ID: q.ID, Prefix: q.Prefix, Epoch: top.Epoch, Done: true}
	places := []*replica.Local{c.Replica}         // first: what it lets go of is kept as a hint before
	for top.HasNamespaces() && c.Hints() == nil { // they are about to be opened
		select {
		case <-ctx.Done():
			a.Error = stopping
			return a
		case <-time.After(hintsOpen):
		}
		if !c.stillAsked(&q) {
			return a
		}
	}
	if hints := c.Hints(); hints != nil {
		places = append(places, hints)
	}
	for _, place := range places {
		place.WaitForInFlight() // what was admitted under an earlier topology
		for b := range top.Buckets {
			err := place.ScanVisible(unkai.Bucket(b), c.Now(), func(key []byte, _ int, _ bool) bool {
				if belongs(top, key, q.Prefix) {
					a.Keys++
				}
				return a.Keys < MaxCount
			})
			switch {
			case errors.Is(err, store.ErrCorrupt):
				a.Error = "the node has corrupt records that must be restored first"
			case err != nil:
				a.Error = err.Error()
			case ctx.Err() != nil:
				a.Error = stopping
			}
			if a.Keys == MaxCount || a.Error != "" || !c.stillAsked(&q) {
				return a
			}
		}
	}
	return a
}

// belongs reports whether a key is of the namespace with a prefix, or would be if there were
// one.
func belongs(top *topology.Topology, key, prefix []byte) bool {
	if !bytes.HasPrefix(key, prefix) {
		return false
	}
	ns := top.Namespace(key)
	return ns == nil || len(ns.Prefix) <= len(prefix)
}
