package replica

import (
	"errors"
	"fmt"
	"iter"
	"sync/atomic"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// Hints stores always-writable records for the buckets of which this node is not a replica. Such a record is a
// hint: the node holds it for unreachable replicas, and hands it off when they return.
type Hints struct {
	*Local
	maxBytes int64
	states   []atomic.Uint32 // Per bucket: one of the states below
}

// The states of a bucket in a hint store.
const (
	hintsPossible = iota // Also the state until the first scan
	hintsScanning
	hintsAbsent
)

// ErrDrained means that a node stores no more hints, because it is about to be removed from the cluster.
var ErrDrained = errors.New("the node is leaving the cluster")

// NewHints returns a hint store that holds up to maxBytes.
// Above that size, it rejects further hints with store.ErrFull.
func NewHints(engine store.Engine, self kv.NodeID, top func() *topology.View, maxBytes int64) *Hints {
	h := &Hints{
		Local:    New(engine, self, top),
		maxBytes: maxBytes,
		states:   make([]atomic.Uint32, top().Buckets),
	}
	h.hints = h // Makes Local call admitHint before it stores an always-writable record
	return h
}

// admitHint returns an error unless the call may store a hint. The caller must hold the key lock.
//
// The leader removes a drained node once it has reported that it has no hints. A later hint would be lost, so a
// drained node stores only the records of the buckets that it still has to drop. Those records are safe, because
// the node reports a pending handoff until it has dropped the buckets. A removed node counts as drained.
func (h *Hints) admitHint(c *Call) error {
	freesSpace := c.Causal.Record.Tombstone && c.Found.Record.Item.Exists()
	if !freesSpace && h.engine.Stats().Bytes > h.maxBytes {
		return store.ErrFull
	}
	isRejected := func() bool { return h.topology().IsDrained(h.self) && !c.Causal.IsFromDroppedBucket }
	if isRejected() { // Leaves HasHints unchanged, so that rejected calls do not delay the removal
		return ErrDrained
	}
	// A report reads the topology and then HasHints. This order is the reverse, so either the report
	// includes the hint, or the call sees that the node is drained.
	h.states[c.Bucket].Store(hintsPossible)
	if isRejected() {
		return ErrDrained
	}
	return nil
}

// IsFull reports whether the store rejects hints that need more space.
func (h *Hints) IsFull() bool {
	stats := h.engine.Stats()
	return stats.Full || stats.Bytes > h.maxBytes
}

// HasHints reports whether there may be hints for a bucket.
func (h *Hints) HasHints(b kv.Bucket) bool { return h.states[b].Load() != hintsAbsent }

// RefreshHasHints recomputes HasHints for a bucket by scanning it. Calls must not overlap.
func (h *Hints) RefreshHasHints(b kv.Bucket) {
	h.states[b].Store(hintsScanning) // Later writes change it again
	h.WaitForInFlight()              // Earlier writes become visible to the scan
	for range h.engine.Scan(b) {     //nolint:errcheck // An error may hide hints, so it counts as one
		h.states[b].Store(hintsPossible)
		return
	}
	h.states[b].CompareAndSwap(hintsScanning, hintsAbsent)
}

// EventualEntries yields copies of a bucket's always-writable records, which the caller may retain.
// It skips corrupt ones, which StoreStats counts.
func (h *Hints) EventualEntries(b kv.Bucket) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		for e, err := range h.engine.Scan(b) {
			lacksCausalMeta := err == nil && len(e.Record.CausalMeta) == 0
			if errors.Is(err, store.ErrCorrupt) || lacksCausalMeta {
				continue
			}
			if !yield(e.Clone(), err) {
				return
			}
		}
	}
}

// DeleteHints removes always-writable records with one fsync. It skips those that have changed.
// The store detects a change by the record's digest, which such a record keeps in Promise.
func (h *Hints) DeleteHints(b kv.Bucket, entries []store.Entry) error {
	requests := make([]store.PurgeRequest, len(entries))
	for i := range entries {
		e := &entries[i]
		requests[i] = store.PurgeRequest{Hash: e.Hash, Key: e.Key, Ballot: e.Record.Ballot, Digest: e.Record.Promise}
	}
	h.engine.PurgeAll(b, requests)
	for i := range requests {
		if err := requests[i].Err; err != nil && !errors.Is(err, store.ErrConflict) {
			return fmt.Errorf("delete a hint: %w", err)
		}
	}
	return nil
}

// VerifyHints is VerifyBucket for a hint store. StoreStats also counts the corruption that it finds.
func (h *Hints) VerifyHints(b kv.Bucket, counters *VerifyCounters, pause func(bytes int) error) error {
	bytesRead := 0
	for e, err := range h.engine.Scan(b) {
		counters.Records.Add(1)
		if errors.Is(err, store.ErrCorrupt) {
			counters.Corrupt.Add(1)
		} else if err != nil {
			return fmt.Errorf("scrub the hints of bucket %d: %w", b, err)
		}
		bytesRead += len(e.Key) + e.Record.Len()
	}
	return pause(bytesRead)
}

// DeleteCorrupt removes the corrupt records of a bucket. It calls beforeDelete for each.
func (h *Hints) DeleteCorrupt(b kv.Bucket, beforeDelete func(kv.Bucket)) error {
	for e, err := range h.engine.Scan(b) {
		if errors.Is(err, store.ErrCorrupt) && len(e.Key) > 0 {
			beforeDelete(b)
			err = store.PurgeOne(h.engine, b, store.PurgeRequest{Hash: e.Hash, Key: e.Key})
		}
		if err != nil {
			return fmt.Errorf("delete a corrupt hint: %w", err)
		}
	}
	return nil
}
