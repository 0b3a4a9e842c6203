package membership

import (
	"sync"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
)

// forecastTTL is how long the leader's last forecasts stay valid. It allows for the leader being
// blocked in a topology change.
const forecastTTL = ChangeTimeout + 5*heartbeatInterval

// forecastCache holds the leader's planned automatic actions ([api.Forecast]). The leader sends them in its
// heartbeats, so that any node can report them. The zero value is empty.
type forecastCache struct {
	mu         sync.Mutex
	from       kv.NodeID
	receivedAt time.Time
	list       []api.Forecast
}

func (f *forecastCache) set(from kv.NodeID, list []api.Forecast) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.from = from
	f.receivedAt = time.Now()
	f.list = list
}

// forLeader returns the leader's unexpired forecasts, with their countdowns brought up to date.
func (f *forecastCache) forLeader(leader kv.NodeID) []api.Forecast {
	f.mu.Lock()
	defer f.mu.Unlock()
	elapsed := time.Since(f.receivedAt)
	if f.from != leader || elapsed > forecastTTL {
		return nil
	}
	out := make([]api.Forecast, len(f.list))
	for i, p := range f.list {
		p.Seconds = max(0, p.Seconds-elapsed.Seconds())
		out[i] = p
	}
	return out
}

// Forecasts returns the automatic actions that the leader has announced.
func (hb *Heartbeater) Forecasts() []api.Forecast {
	top := hb.source.Topology()
	if top == nil {
		return nil
	}
	return hb.forecasts.forLeader(hb.live.leaderID(top))
}

// SetForecasts records the automatic actions that this node plans as the leader.
func (hb *Heartbeater) SetForecasts(list []api.Forecast) { hb.forecasts.set(hb.cfg.Self.ID, list) }
