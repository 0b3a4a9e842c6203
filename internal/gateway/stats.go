package gateway

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/wait"
	"unkai/internal/process/stats"
	"unkai/internal/server/listen"
	"unkai/internal/telemetry/stat"
)

const (
	// statsTimeout limits one fetch of the cluster's statistics.
	// Fetches run one at a time, so one that hangs would block all later ones.
	statsTimeout = 5 * time.Second
	// staleAfter is how long "stats" waits for a fetch before it reports the previous values.
	// Libraries use "stats" as a ping, so a paused node must not delay it for long.
	staleAfter = 200 * time.Millisecond
	// firstFetchWait replaces staleAfter while there are no previous values.
	// It is longer, because a timeout then leaves no cluster statistics to report.
	firstFetchWait = 2 * time.Second
)

// statsCache fetches the cluster's statistics on demand. Concurrent clients share one fetch.
type statsCache struct {
	wake wait.Signal

	mu     sync.Mutex
	latest *stats.Cluster // nil until a fetch has succeeded
	next   chan struct{}  // closed when the fetch that starts next has ended
}

func newStatsCache() *statsCache {
	return &statsCache{wake: wait.NewSignal(), next: make(chan struct{})}
}

// run fetches the statistics whenever a call of get wakes it, until ctx ends. fetch returns nil when it fails.
func (c *statsCache) run(ctx context.Context, fetch func(context.Context) *stats.Cluster) {
	for c.wake.Wait(ctx.Done(), nil) {
		c.mu.Lock()
		done := c.next
		c.next = make(chan struct{})
		c.mu.Unlock()
		if fetched := fetch(ctx); fetched != nil {
			c.mu.Lock()
			c.latest = fetched
			c.mu.Unlock()
		}
		close(done)
	}
}

// get returns fresh statistics if they arrive in time, otherwise the previous ones or nil.
func (c *statsCache) get() *stats.Cluster {
	c.mu.Lock()
	done, timeout := c.next, staleAfter
	if c.latest == nil {
		timeout = firstFetchWait
	}
	c.mu.Unlock()
	c.wake.Notify()
	wait.Receive(done, timeout)
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.latest
}

func (gw *Gateway) fetchStats(ctx context.Context) *stats.Cluster {
	ctx, cancel := context.WithTimeout(ctx, statsTimeout)
	defer cancel()
	text, err := gw.watcher.Stats(ctx)
	out := new(stats.Cluster)
	if err == nil {
		err = json.Unmarshal(text, out)
	}
	if err != nil {
		gw.cfg.Log.Debug("failed to fetch the cluster's statistics", "err", err)
		return nil
	}
	return out
}

// statsSection returns the gateway's part of a section of the memcached command "stats". Values
// about stored data are the cluster's, and are omitted until a node has reported them.
func (gw *Gateway) statsSection(section string) ([]stat.Line, bool) {
	var own stat.Set
	top := gw.watcher.Topology()
	if section == "peers" {
		for _, l := range gw.listLinks() {
			l.Report(&own)
		}
		return own.Sections()[section], true
	}
	if !slices.Contains([]string{"", "settings", "items", "slabs", "cluster", stat.InfoSection}, section) {
		return nil, false
	}
	gw.ports.Router.Stats().Report(&own)
	stats.ReportTopology(&own, gw.id, &top.View)
	stats.ReportLimits(&own, &gw.cfg.ClientLimits, gw.cfg.Listen)
	own.Add(len(top.Nodes) - gw.countReachableNodes()).Stats("unkai_nodes_away")
	own.Add(gw.cfg.Prefix).StatsIn("settings", "prefix")
	own.Add(listen.FormatAddr(gw.ports.HTTP)).StatsIn("settings", "http")
	lines := own.Sections()[section]
	if cluster := gw.clusterStats.get(); cluster != nil {
		return append(cluster.Lines(section), lines...), true
	}
	return lines, true
}

func (gw *Gateway) listLinks() []api.Link {
	return stats.Links(gw.watcher.Topology().NodeIDs(), gw.network.IsAlive, gw.network.RoundTrip, gw.transport)
}
