package sim

import (
	"time"

	"unkai"
)

// Silence implements peer.Network. The simulated network sends no pings, so an idle link is silent
// for longer than a real one.
func (e *endpoint) Silence(id unkai.NodeID) (d time.Duration, connected bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.up[id] == 0 {
		return 0, false
	}
	return time.Since(e.lastInput[id]), true
}

// recordInput records that a message from a node has arrived.
func (e *endpoint) recordInput(from unkai.NodeID) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.lastInput == nil {
		e.lastInput = map[unkai.NodeID]time.Time{}
	}
	e.lastInput[from] = time.Now()
}
