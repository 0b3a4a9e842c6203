package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/node"
)

// This file changes the zone routing of namespaces while clients run. A namespace's home zone coordinates its keys.
// A local namespace serves requests in the client's zone. The coordinator of an always-writable key may skip the
// fetch of other nodes' records if it trusts its own. checkFreshReads checks that a change of the home zone does not
// make such reads stale.
// If Config.EventualW is not 0, the keys with cartPrefix form an always-writable namespace with R=1.

const (
	// routingChangePause is the time between two changes. It is longer than the transition after a
	// change plus a repair pass, so that changes find coordinators that skip the fetch.
	routingChangePause = 6 * time.Second
	routingTimeout     = 5 * time.Second
	maxHomeNodePause   = 3 * time.Second
	numFreshReaders    = 24
)

// startRoutingClients starts the clients of Config.ChangeRouting.
func (sim *Simulation) startRoutingClients(ctx context.Context, clients *sync.WaitGroup) {
	clients.Go(func() { sim.changeRouting(ctx) })
	clients.Go(func() { sim.changeHomeNode(ctx) })
	if sim.cfg.NoFaults && sim.cfg.EventualW > 0 {
		for i := range numFreshReaders {
			clients.Go(func() { sim.checkFreshReads(ctx, i) })
		}
	}
}

// changeRouting sets, changes and clears home zones until ctx ends. With faults it also makes the
// always-writable namespace local and not local. Faults may make any request fail.
func (sim *Simulation) changeRouting(ctx context.Context) {
	r := rand.New(rand.NewPCG(sim.cfg.Seed, 0x2041e))
	zone := sim.cfg.Zones // Stands for no home
	for wait.Sleep(ctx, routingChangePause) == nil {
		req, action := api.NamespaceRequest{Action: "set", Home: new("")}, "clear home"
		if zone = (zone + 1 + r.IntN(sim.cfg.Zones)) % (sim.cfg.Zones + 1); zone < sim.cfg.Zones {
			req.Home, action = new(zoneName(zone)), "set home"
		}
		if sim.cfg.EventualW > 0 && (sim.cfg.NoFaults || r.IntN(3) > 0) {
			req.Prefix = cartPrefix
			if !sim.cfg.NoFaults {
				req.Local = new(r.IntN(3) > 0)
			}
		}
		n := sim.pickRunningNode(r)
		if n == nil {
			continue
		}
		callCtx, cancel := context.WithTimeout(ctx, routingTimeout)
		_, err := n.Operator().SetNamespace(callCtx, req)
		cancel()
		sim.logf("ROUTING %q home %q, local %t: %v", req.Prefix, *req.Home, req.Local != nil && *req.Local, err)
		if err != nil {
			continue
		}
		if sim.countAction(action); req.Local != nil && *req.Local {
			sim.countAction("set local")
		}
	}
}

// changeHomeNode lets random nodes claim the home node until ctx ends, as Sentinel masters would. They have no Sentinel
// port, so each releases it again after a second, unless a fault or another claim comes first.
func (sim *Simulation) changeHomeNode(ctx context.Context) {
	r := rand.New(rand.NewPCG(sim.cfg.Seed, 0x40de))
	for wait.Sleep(ctx, time.Duration(r.Int64N(int64(maxHomeNodePause)))) == nil {
		n := sim.pickRunningNode(r)
		if n == nil {
			continue
		}
		callCtx, cancel := context.WithTimeout(ctx, routingTimeout)
		err := n.ChangeTopology(callCtx, func(t *topology.Topology) (topology.Topology, error) {
			return t.SetHomeNode(n.ID())
		})
		cancel()
		sim.logf("ROUTING home node %v: %v", n.ID(), err)
		if err == nil {
			sim.countAction("set home node")
		}
	}
}

// pickRunningNode returns a random running node, or nil if none runs.
func (sim *Simulation) pickRunningNode(r *rand.Rand) *node.Node {
	first := r.IntN(len(sim.hosts))
	for i := range sim.hosts {
		if n, _ := sim.hosts[(first+i)%len(sim.hosts)].runningNode(); n != nil {
			return n
		}
	}
	return nil
}

// checkFreshReads writes an always-writable key and reads it back, each at a random node, until ctx ends.
// Without faults, every read must return the last write and no siblings.
func (sim *Simulation) checkFreshReads(ctx context.Context, number int) {
	r := rand.New(rand.NewPCG(sim.cfg.Seed, uint64(number)+7000))
	key := fmt.Appendf(nil, "%sfresh%d", cartPrefix, number)
	runAnywhere := func(op kv.Op) kv.Result {
		n, stopped := sim.hosts[r.IntN(sim.cfg.Nodes)].runningNode()
		return executeOps(n, stopped, []kv.Op{op})[0]
	}
	for i := 0; waitForTurn(ctx, r, 10*time.Millisecond); i++ {
		value := strconv.Itoa(i)
		set := runAnywhere(kv.Op{Kind: kv.Set, Key: key, Value: []byte(value)})
		get := runAnywhere(kv.Op{Key: key, Siblings: true})
		if set.Err != nil || get.Err != nil || string(get.Item.Value) != value || len(get.Siblings) > 0 {
			sim.fail(fmt.Errorf("%s is %q with %d siblings after a set of %q (statuses %d, %d)", key, get.Item.Value, len(get.Siblings), value, set.Status, get.Status))
			return
		}
	}
}
