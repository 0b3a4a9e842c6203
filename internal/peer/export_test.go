package peer

import (
	"unkai/internal/api"
)

// MaxCalls is the limit on the calls in flight on a connection.
const MaxCalls = maxCalls

// ExtendTimeouts raises the handshake and liveness timeouts to their maximum, as after a pause of
// this process. Tests in real time call it so that a busy machine does not fail a dial.
func (t *Transport) ExtendTimeouts() {
	t.localDelay.recordSilence(t.clock.currentTick(), maxTimeoutTicks)
}

// Stats sums the counters of the connections to all known nodes, and of the open inbound ones.
type Stats struct {
	api.Link
	OutgoingConns, IncomingConns int64 // Currently open
}

func (t *Transport) Stats() (s Stats) {
	for _, link := range t.ConnStats() {
		(&framedConn{stats: link}).addStatsTo(&s.Link)
		s.Connects += link.Connects
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for o := range t.out {
		if o.up.Load() {
			s.OutgoingConns++
		}
	}
	for i := range t.in {
		i.mu.Lock()
		i.addStatsTo(&s.Link)
		i.mu.Unlock()
		s.IncomingConns++
	}
	return s
}
