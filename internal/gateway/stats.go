package gateway

import (
	"context"
	"encoding/json"
	"sync"
	"time"

	"unkai"
	"unkai/internal/memcache"
	"unkai/internal/node/status"
)

const (
	// statsTimeout limits one fetch of the cluster's figures.
	statsTimeout = 5 * time.Second
	// staleAfter is how long "stats" waits for a fetch before it reports the previous figures.
	// Libraries use "stats" as a ping, so a paused node must not delay it for long.
	staleAfter = 200 * time.Millisecond
	// firstFetchWait replaces staleAfter while there are no previous figures.
	firstFetchWait = 2 * time.Second
)

// statsCache fetches the cluster's figures on demand. Concurrent clients share one fetch.
type statsCache struct {
	wake chan struct{}

	mu     sync.Mutex
	latest *status.ClusterStats // nil until a fetch has succeeded
	next   chan struct{}        // closed when the fetch that starts next has ended
}

func newStatsCache() *statsCache {
	return &statsCache{wake: make(chan struct{}, 1), next: make(chan struct{})}
}

// run serves get until ctx ends. fetch returns nil when it fails.
func (c *statsCache) run(ctx context.Context, fetch func(context.Context) *status.ClusterStats) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.wake:
		}
		c.mu.Lock()
		done := c.next
		c.next = make(chan struct{})
		c.mu.Unlock()
		if stats := fetch(ctx); stats != nil {
			c.mu.Lock()
			c.latest = stats
			c.mu.Unlock()
		}
		close(done)
	}
}

// get returns current figures if they arrive in time, else the previous ones, else nil.
func (c *statsCache) get() *status.ClusterStats {
	c.mu.Lock()
	done, wait := c.next, staleAfter
	if c.latest == nil {
		wait = firstFetchWait
	}
	c.mu.Unlock()
	select {
	case c.wake <- struct{}{}:
	default:
	}
	select {
	case <-done:
	case <-time.After(wait):
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.latest
}

func (p *Gateway) fetchStats(ctx context.Context) *status.ClusterStats {
	ctx, cancel := context.WithTimeout(ctx, statsTimeout)
	defer cancel()
	text, count, err := p.follower.Stats(ctx)
	stats := &status.ClusterStats{Total: status.StoreStats{Items: count.Keys}}
	if err == nil && text != nil {
		err = json.Unmarshal(text, stats)
	}
	if err != nil {
		p.cfg.Log.Debug("failed to fetch the cluster's statistics", "err", err)
		return nil
	}
	return stats
}

// stats returns the gateway's part of a section of the memcached command "stats". Figures about
// stored data are the cluster's; they are left out until a node has reported them.
func (p *Gateway) stats(section string) ([]memcache.Stat, bool) {
	var out status.StatLines
	switch top := p.follower.Topology(); section {
	case "":
		if cluster := p.clusterStats.get(); cluster != nil {
			out.AddStore(&cluster.Total)
			out = append(out, cluster.General...)
		}
		o := status.RouterStats(p.gateway.Load())
		out.AddProcess(p.id, top, &o)
		out.Add("unkai_nodes_away", len(top.Nodes)-p.reached())
	case "settings":
		if cluster := p.clusterStats.get(); cluster != nil {
			out.Add("maxbytes", cluster.Total.Limit)
		}
		out.Add("maxconns", p.cfg.MaxConns)
		out.Add("item_size_max", p.cfg.MaxValue)
		out.Add("idle_timeout", int(p.cfg.IdleTimeout.Seconds()))
		out.Add("inter", p.cfg.Listen)
		out.Add("evictions", "off")
		out.Add("cas_enabled", "yes")
		out.Add("prefix", p.cfg.Prefix)
		out.Add("request_timeout_ms", p.cfg.RequestTimeout.Milliseconds())
		out.Add("buckets", top.Buckets)
		out.Add("http", addrOf(p.http))
	case "items":
		if cluster := p.clusterStats.get(); cluster != nil {
			out.AddItems(&cluster.Total)
		}
	case "slabs":
		if cluster := p.clusterStats.get(); cluster != nil {
			out.AddSlabs(&cluster.Total, p.clients.Stats().Commands)
		}
	case "cluster":
		if cluster := p.clusterStats.get(); cluster != nil {
			out = append(out, cluster.Cluster...)
		}
	case "peers":
		out.AddPeers(status.LinkStats(top.NodeIDs(), p.port.IsAlive, func(unkai.NodeID) time.Duration { return 0 }, p.port))
	default:
		return nil, false
	}
	return out, true
}
