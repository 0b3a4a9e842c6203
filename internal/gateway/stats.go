package gateway

import (
	"context"
	"encoding/json"
	"sync"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/process/stats"
	"unkai/internal/server/frontend"
	"unkai/internal/server/listen"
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

// run serves get until ctx ends. fetch returns nil when it fails.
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
func (gw *Gateway) statsSection(section string) ([]frontend.Stat, bool) {
	var out stats.Lines
	switch top := gw.watcher.Topology(); section {
	case "":
		if cluster := gw.clusterStats.get(); cluster != nil {
			out.AddStore(&cluster.Total)
			out = append(out, cluster.General...)
		}
		out.AddProcess(gw.id, &top.View, stats.Operations(gw.ports.Router))
		out.Add("unkai_nodes_away", len(top.Nodes)-gw.countReachableNodes())
	case "settings":
		if cluster := gw.clusterStats.get(); cluster != nil {
			out.Add("maxbytes", cluster.Total.Limit)
		}
		out.AddLimits(&gw.cfg.ClientLimits, gw.cfg.Listen)
		out.Add("prefix", gw.cfg.Prefix)
		out.AddEvictionSetting(&top.View)
		out.Add("buckets", top.Buckets)
		out.Add("http", listen.FormatAddr(gw.ports.HTTP))
	case "items":
		if cluster := gw.clusterStats.get(); cluster != nil {
			out.AddItems(&cluster.Total)
		}
	case "slabs":
		if cluster := gw.clusterStats.get(); cluster != nil {
			out.AddSlabs(&cluster.Total, gw.ports.Frontend.Stats().Commands)
		}
	case "cluster":
		if cluster := gw.clusterStats.get(); cluster != nil {
			out = append(out, cluster.Cluster...)
		}
	case "peers":
		out.AddPeers(stats.Links(top.NodeIDs(), gw.network.IsAlive, gw.network.RoundTrip, gw.transport))
	default:
		return nil, false
	}
	return out, true
}
