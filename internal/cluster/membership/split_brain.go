package membership

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/health/finding"
	"unkai/internal/peer"
)

// SeedCheckInterval is the time between two checks of the --join addresses. A node with --expect waits for an existing
// cluster to contact it in this way, before it creates a new one.
const SeedCheckInterval = 2 * time.Second

const mergeHint = "to merge the clusters, choose one to keep; save the keys of each other cluster with 'unkai backup DIR', " +
	"check it with 'unkai restore DIR --dry-run', stop all nodes of the other clusters, move their data directories away, " +
	"start them again, and run 'unkai restore DIR'; " +
	"if the clusters are meant to be separate, remove the address from --join"

// SplitDetector finds other clusters at the --join addresses. That happens if nodes were first started
// separately, so that each created a cluster. The clusters share no keys and cannot merge automatically, so
// the detector reports them. While IsOutnumbered holds, the node also fails its readiness check.
type SplitDetector struct {
	*Heartbeater

	foreignAddrs atomic.Pointer[[]string] // see ForeignAddresses; never nil
}

// checkJoinAddresses contacts the --join addresses at which no member is known, until ctx ends.
// It finds addresses that belong to another cluster. With --expect it also sends heartbeats, so
// that nodes which have lost their disks do not create another cluster.
func (d *SplitDetector) checkJoinAddresses(ctx context.Context) {
	type result struct {
		id  kv.NodeID
		err error
	}
	var known map[string]kv.NodeID
	for {
		var addresses []string
		for _, name := range d.addrs.withoutLiveMembers(slices.Clone(d.cfg.Join)) {
			addresses = append(addresses, d.addrs.resolveSeed(ctx, name)...)
		}
		identify := func(ctx context.Context, addr string) (r result) {
			switch id := known[addr]; {
			case d.live.IsReachable(id):
				r.id = id
			case d.cfg.Expect > 0:
				r.id, r.err = d.callAddress(ctx, addr)
			default:
				r.id, r.err = d.network.Discover(ctx, addr)
			}
			return r
		}
		results := peer.FanOut(ctx, addresses, peer.DefaultCallTimeout, identify)
		if ctx.Err() != nil {
			return
		}
		known = map[string]kv.NodeID{}
		var foreign []string
		for i, r := range results {
			known[addresses[i]] = r.id
			if errors.Is(r.err, peer.ErrOtherCluster) {
				foreign = append(foreign, addresses[i])
			}
		}
		d.setForeign(foreign)
		interval := SeedCheckInterval
		// With --expect, a seed may be about to bootstrap.
		if top := d.source.Topology(); top != nil && d.cfg.Expect == 0 {
			interval *= time.Duration(seedCheckFactor(len(top.Nodes)))
		}
		if wait.Sleep(ctx, interval) != nil {
			return
		}
	}
}

func (d *SplitDetector) setForeign(addresses []string) {
	slices.Sort(addresses)
	addresses = slices.Compact(addresses)
	switch before := d.ForeignAddresses(); {
	case slices.Equal(before, addresses):
	case len(addresses) > 0:
		d.cfg.Log.Error("a --join address belongs to another cluster",
			"addresses", humanize.ShortList(addresses), "data", d.cfg.DataDir, "hint", mergeHint)
	default:
		d.cfg.Log.Info("no other cluster answers at the --join addresses any more")
	}
	d.foreignAddrs.Store(&addresses)
}

// ForeignAddresses returns the --join addresses at which a node of another cluster answers.
func (d *SplitDetector) ForeignAddresses() []string { return *d.foreignAddrs.Load() }

// IsOutnumbered reports whether --join leads to at least as many nodes of other clusters as this
// cluster has members. Clients should then not be sent here. One stale address does not take a
// larger cluster out of service.
func (d *SplitDetector) IsOutnumbered() bool {
	return len(d.ForeignAddresses()) >= len(d.source.Topology().Nodes)
}

// FindSplit returns the finding about ForeignAddresses, or nil if there are none.
func (d *SplitDetector) FindSplit() *api.Finding {
	addresses := d.ForeignAddresses()
	if len(addresses) == 0 {
		return nil
	}
	const fact = "--join leads to another cluster at %s, which does not share the keys in %s"
	return new(finding.ForeignCluster.New(fact, humanize.ShortList(addresses), d.cfg.DataDir).WithRemedy(mergeHint))
}
