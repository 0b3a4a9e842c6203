package nsstats

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/causal"
	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/datapath/sweep"
	"unkai/internal/store"
)

// A namespace may change its consistency mode only while it is empty. The node that runs such a change (package
// jobs) therefore has every member count its keys. A count scans the whole store, so it runs in the background and
// the caller polls it. Replicas reject writes to the namespace while the change is pending, so a count of 0 at that
// epoch stays valid.

// CountRequest asks a node how many keys of a namespace it stores, including hints. The response
// has the same type. The caller repeats the request with the same ID until the response is Done.
type CountRequest struct {
	ID     int64  `json:"run"`
	Prefix []byte `json:"prefix"`
	// Epoch is the minimum epoch at which to count. In a response, it is the epoch that was used.
	Epoch kv.Epoch `json:"epoch"`
	Keys  int64    `json:"keys"` // A lower bound if it equals MaxCount
	// Done marks a final response. In a request, it skips the count and only checks that the node
	// has reached Epoch.
	Done  bool   `json:"done"`
	Error string `json:"why,omitempty"` // Why the node cannot count now
}

// MaxCount is the number of keys at which a count stops. A count would otherwise read all keys of a large
// namespace.
const MaxCount = 10_000

// Config holds the dependencies of a Counter. All fields are required.
type Config struct {
	Replica  *replica.Local
	Topology func() *topology.View
	// IsCoordinator reports whether this node is the first live replica of a bucket.
	IsCoordinator func(kv.Bucket) bool
	Now           func() int64 // Unix milliseconds
}

// Counter counts keys and operations.
type Counter struct {
	Config
	traffic traffic

	mu      sync.Mutex   // Guards request
	request CountRequest // The latest request, replaced by its response when that is ready
	wake    wait.Signal  // Notifies Run of a new request
}

// New returns a Counter. Call Run to start it.
func New(cfg Config) *Counter { return &Counter{Config: cfg, wake: wait.NewSignal()} }

var errBehind = errors.New("this node has not reached that epoch yet")

// HandleCount starts a count in the background, or returns the state of the same count if it has
// already started. A new request replaces the previous one.
func (c *Counter) HandleCount(q CountRequest) (CountRequest, error) {
	if c.Topology().Epoch < q.Epoch {
		return q, errBehind
	}
	if q.Done {
		return q, nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.request.ID == q.ID && bytes.Equal(c.request.Prefix, q.Prefix) && c.request.Epoch >= q.Epoch {
		return c.request, nil
	}
	c.request = CountRequest{ID: q.ID, Prefix: q.Prefix, Epoch: q.Epoch}
	c.wake.Notify()
	return c.request, nil
}

// Run serves count requests until the context ends. hintStore returns nil until that store is open.
func (c *Counter) Run(ctx context.Context, hintStore func() *replica.Hints) {
	for c.wake.Wait(ctx.Done(), nil) {
		c.mu.Lock()
		q := c.request
		c.mu.Unlock()
		resp := c.countKeys(ctx, q, hintStore)
		c.mu.Lock()
		if c.request.isSame(&q) {
			c.request = resp
		}
		c.mu.Unlock()
	}
}

func (q *CountRequest) isSame(o *CountRequest) bool {
	return q.ID == o.ID && q.Epoch == o.Epoch && bytes.Equal(q.Prefix, o.Prefix)
}

// stoppingMessage marks a count that a shutdown interrupted, so that the caller does not trust the
// partial result.
const stoppingMessage = "the node is stopping"

// hintsPollInterval is how often a count checks whether the hint store has opened.
// It also bounds how long a replaced request keeps waiting for that store.
const hintsPollInterval = 100 * time.Millisecond

func (c *Counter) isCurrent(q *CountRequest) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.request.isSame(q)
}

// countKeys counts the local keys that belong to the namespace q.Prefix, or would if it existed. It
// stops at MaxCount or when q is no longer current, and reports failures in the Error field.
func (c *Counter) countKeys(ctx context.Context, q CountRequest, hintStore func() *replica.Hints) CountRequest {
	top := c.Topology()
	resp := CountRequest{ID: q.ID, Prefix: q.Prefix, Epoch: top.Epoch, Done: true}
	// Scan the replica first: it stores a record as a hint before dropping it.
	stores := []*replica.Local{c.Replica}
	for top.MayHaveEventualRecords() && hintStore() == nil { // The hint store is about to open
		if wait.Sleep(ctx, hintsPollInterval) != nil {
			resp.Error = stoppingMessage
			return resp
		}
		if !c.isCurrent(&q) {
			return resp
		}
	}
	if hints := hintStore(); hints != nil {
		stores = append(stores, hints.Local)
	}
	for _, local := range stores {
		local.WaitForInFlight() // Wait for writes admitted under an earlier topology
		for b := range top.Buckets {
			latest, now := c.Topology(), c.Now()
			options := replica.ScanOptions{Purpose: replica.ScanForModeChange}
			err := local.Scan(kv.Bucket(b), options, func(e *store.Entry, _ bool) bool {
				if top.IsGroupName(e.Key) {
					resp.Keys = min(resp.Keys+countMembers(latest, e, q.Prefix, now), MaxCount)
				} else if isInNamespace(top, e.Key, q.Prefix) && hasVisibleValue(latest, e, now) {
					resp.Keys++
				}
				return resp.Keys < MaxCount
			})
			switch {
			case errors.Is(err, store.ErrCorrupt):
				resp.Error = "the node has corrupt records that must be restored first"
			case err != nil:
				resp.Error = err.Error()
			case ctx.Err() != nil:
				resp.Error = stoppingMessage
			}
			if resp.Keys == MaxCount || resp.Error != "" || !c.isCurrent(&q) {
				return resp
			}
		}
	}
	return resp
}

// isInNamespace reports whether a key belongs to the namespace with this prefix, or would if it
// existed. The longest prefix wins, so a key in a namespace with a longer prefix does not.
func isInNamespace(top *topology.View, key, prefix []byte) bool {
	if !bytes.HasPrefix(key, prefix) {
		return false
	}
	ns := top.Namespace(key)
	return ns == nil || len(ns.Prefix) <= len(prefix)
}

// countMembers returns how many readable keys of a group belong to the namespace with this prefix, or would if
// it existed. It tests each member instead of the record's key: if the namespace is being created inside one with hash
// tags, the record belongs to the outer namespace although some members have the prefix.
func countMembers(top *topology.View, e *store.Entry, prefix []byte, now int64) (count int64) {
	if !hasVisibleValue(top, e, now) {
		return 0
	}
	group, err := hashtag.Decode(&e.Record.Item)
	if err != nil {
		return 1 // It may have such a key
	}
	for _, m := range group.Members {
		if !m.HasExpired(now) && isInNamespace(top, m.Key, prefix) {
			count++
		}
	}
	return count
}

// hasVisibleValue reports whether a record has a readable value at now, in Unix milliseconds.
func hasVisibleValue(top *topology.View, e *store.Entry, now int64) bool {
	isLive := func(it kv.Item) bool { return it.Expiry == 0 || it.Expiry > now }
	if !causal.HasMultipleVersions(e.Record.CausalMeta) {
		return !e.Record.Tombstone && !sweep.IsFlushed(top, e.Key, &e.Record) && isLive(e.Record.Item)
	}
	decoded, err := store.DecodeCausal(&e.Record)
	// An undecodable record may have one.
	return err != nil || slices.ContainsFunc(decoded.Siblings(nil, top.FlushOf(e.Key)), isLive)
}
