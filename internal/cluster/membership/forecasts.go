package membership

import (
	"sync"
	"time"

	"unkai"
	"unkai/internal/api"
)

// forecastFor is for how long a node goes by what the leader has told it last, which may
// be trying to have something decided meanwhile.
const forecastFor = ChangeTimeout + 5*heartbeatEvery

// forecasts are what the leader, wherever it is, will do automatically: it tells all others
// with its heartbeats, so that any node can be asked. The zero value has heard nothing.
type forecasts struct {
	mu   sync.Mutex
	from unkai.NodeID
	at   time.Time
	list []api.Forecast
}

// note keeps what the leader says that it will do.
func (f *forecasts) note(from unkai.NodeID, list []api.Forecast) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.from, f.at, f.list = from, time.Now(), list
}

// of is what a leader has told of late, with what is left of the time until then.
func (f *forecasts) of(leader unkai.NodeID) []api.Forecast {
	f.mu.Lock()
	defer f.mu.Unlock()
	passed := time.Since(f.at)
	if f.from != leader || passed > forecastFor {
		return nil
	}
	out := make([]api.Forecast, len(f.list))
	for i, p := range f.list {
		p.Seconds = max(0, p.Seconds-passed.Seconds())
		out[i] = p
	}
	return out
}
