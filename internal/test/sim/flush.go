package sim

import (
	"fmt"

	"unkai/internal/core/kv"
)

const (
	// maxFlushes limits the flushes in a run. Each one doubles the checker's search space for every
	// key.
	maxFlushes = 2
	// flushGenerations is how many new keys a slot may use while a flush is in progress.
	// Clients take their keys from the slots of a keyPool. A slot moves to a new key after opsPerKey operations.
	flushGenerations = 80
)

// flushTracker detects reads of flushed data. Simulation.mu guards it.
type flushTracker struct {
	started int // Number of flushes started
	// lastAcked is the value of clock when the latest acknowledged flush started.
	lastAcked uint64
	clock     uint64            // Number of results observed
	firstSeen map[string]uint64 // Clock at which each key and CAS unique was first returned
}

// startFlush sends an immediate flush_all to h. The history records it as an in-doubt delete of every key, with
// a client number above 2000. The checker may skip such a delete, so observeResult checks separately that an
// acknowledged flush took effect. Always-writable keys have their own history, sim.carts.
func (sim *Simulation) startFlush(h *host) {
	n, stopped := h.runningNode()
	sim.mu.Lock()
	defer sim.mu.Unlock()
	if n == nil || sim.flushes.started == maxFlushes {
		return
	}
	sim.flushes.started++
	startedAt := sim.flushes.clock
	var finishers []func(kv.Result)
	for _, key := range sim.keys.keysWithFuture(flushGenerations) {
		finishers = append(finishers, sim.result.History.StartOp(2000+sim.flushes.started, kv.Op{Kind: kv.Delete, Key: key}))
	}
	sim.operatorCalls.Go(func() {
		done := make(chan error, 1)
		go func() { done <- n.Flush(0) }()
		var err error
		select {
		case err = <-done:
		case <-stopped:
			err = errCrashed
		}
		sim.logf("FLUSH at host %d: %v", h.number, err)
		for _, finish := range finishers {
			finish(kv.Result{Status: kv.InDoubt})
		}
		if err == nil {
			sim.countFault("flush acknowledged")
			sim.mu.Lock()
			sim.flushes.lastAcked = max(sim.flushes.lastAcked, startedAt)
			sim.mu.Unlock()
		}
		sim.carts.markFlushed(err != nil) // A flush in doubt may apply at any later time
	})
}

// lastFlush returns the start of the latest flush that new operations must observe.
func (sim *Simulation) lastFlush() uint64 {
	sim.mu.Lock()
	defer sim.mu.Unlock()
	return sim.flushes.lastAcked
}

// observeResult records the CAS unique in res. It reports whether that version was already seen by
// flushedAt, so that a flush should have removed it. Simulation.mu must be held.
func (f *flushTracker) observeResult(key []byte, res kv.Result, flushedAt uint64) bool {
	if res.Status != kv.OK || res.Item.CAS == 0 {
		return false
	}
	if f.firstSeen == nil {
		f.firstSeen = map[string]uint64{}
	}
	f.clock++
	name := fmt.Sprintf("%s %d", key, res.Item.CAS)
	first, ok := f.firstSeen[name]
	if !ok {
		f.firstSeen[name] = f.clock
	}
	return ok && first <= flushedAt
}
