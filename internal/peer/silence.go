package peer

import (
	"time"

	"unkai/internal/core/kv"
)

// Silence implements Network. It returns how long ago this node last received anything from a connected node. Its
// resolution is one tick, and a pause of this process does not count.
func (t *Transport) Silence(id kv.NodeID) (d time.Duration, connected bool) {
	o := t.liveConn(id)
	if o == nil {
		return 0, false
	}
	return time.Duration(max(t.clock.currentTick()-o.detector.lastSeen.Load(), 0)) * tick, true
}
