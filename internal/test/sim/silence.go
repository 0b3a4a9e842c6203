package sim

import (
	"time"

	"unkai/internal/core/kv"
)

// Silence implements peer.Network. The simulated network sends no pings, so an idle link is silent
// for longer than a real one.
func (e *endpoint) Silence(id kv.NodeID) (d time.Duration, connected bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.up[id] == 0 {
		return 0, false
	}
	return time.Since(e.lastInput[id]), true
}

// recordInput records that a message from a node has arrived.
func (e *endpoint) recordInput(from kv.NodeID) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.lastInput == nil {
		e.lastInput = map[kv.NodeID]time.Time{}
	}
	e.lastInput[from] = time.Now()
}
