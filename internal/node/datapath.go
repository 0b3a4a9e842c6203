package node

import (
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/handover"
	"unkai/internal/datapath/replica"
	"unkai/internal/datapath/router"
	"unkai/internal/query/nsstats"
)

// This file creates the data path from the bottom up: the replica, the coordinators and the router.

// openReplica creates the local replica.
func (n *instance) openReplica(p *components) {
	p.Replica = replica.New(p.Engine, n.id, n.members.View)
	// Presized Merkle trees are deeper than needed, so a bucket can grow without a scan to rebuild its tree.
	// A memory store scans quickly, and the CPU cache misses of deeper trees would slow it down.
	p.Replica.Trees.Presize = n.cfg.Store == StoreDisk
	n.data.restoreTrees(p)
}

// storedSizeFunc returns the sizes of the local records. It assumes the maximum rather than wait for a slow disk.
func (n *instance) storedSizeFunc(local *replica.Local) coordinator.SizeFunc {
	return func(op *kv.Op) int {
		place := n.members.View().Locate(op)
		if !slices.Contains(place.Route.Members, n.id) {
			return 0
		}
		if n.health.Peers().IsSlow(n.id) {
			return n.cfg.MaxValue
		}
		return local.PeekSize(place.Bucket, op.Placement.Hash, op.Key)
	}
}

// openCoordinators creates the coordinators of both consistency modes, and the counters and limits
// of namespaces. It needs the replica. The node has used no ballot counter above minCounter, and reserve
// persists a higher bound.
func (n *instance) openCoordinators(p *components, minCounter uint64, reserve func(uint64) error) {
	network := n.members.Network()
	p.Turns = handover.New(handover.Config{
		Self:     n.id,
		Network:  network,
		Topology: n.members.View,
		Peers:    n.health.Peers,
		Timeout:  n.cfg.RequestTimeout / 3, // Leaves the coordinator time for its round
	})
	p.Coordinator = coordinator.New(coordinator.Config{
		Self:            n.id,
		Local:           p.Replica,
		StoredSize:      n.storedSizeFunc(p.Replica),
		Prefetch:        p.Engine.Prefetch,
		Topology:        n.members.View,
		Peers:           n.health.Peers,
		Turns:           p.Turns,
		Programs:        n.newInterpreter(p.Frontend),
		OnGroupSize:     p.Frontend.RecordGroupSize,
		RoundTrip:       network.RoundTrip,
		OnNewerTopology: n.members.NotifyNewerTopology,
		Remote:          func(id kv.NodeID) coordinator.Replica { return n.remotes.Get(id) },
		SendReads:       n.remotes.SendReads,
		NewAccepts:      n.remotes.NewAccepts,
		Now:             n.process.clock.Earliest,
		MaxValue:        n.cfg.MaxValue,
		Timeout:         n.cfg.RequestTimeout * 3 / 4, // Shorter than the calling router's timeout
		MinCounter:      minCounter,
		Reserve:         reserve,
		Rand:            n.cfg.Rand,
		SlowLog:         &p.SlowLog,
	})
	// For a key without a record, the replica may keep a promise in memory if the ballot reservation covers it.
	// After a restart, it treats all ballots up to minCounter as promised for such keys.
	p.Replica.EnableVolatilePromises(minCounter, p.Coordinator.IsReserved)
	p.KeyCounter = nsstats.New(nsstats.Config{
		Replica:       p.Replica,
		Topology:      n.members.View,
		IsCoordinator: n.countsKeys,
		Now:           n.process.clock.Earliest,
	})
	p.Eventual = n.newEventual(p, minCounter)
	p.Limiter = n.newLimiter(p)
	p.Replica.Observer = p.Limiter
}

// openRouter creates the dispatcher and the router. It needs the coordinators and the sweeper.
// The router chooses the node that coordinates an operation. On that node, the dispatcher passes the operation
// to the coordinator of the key's consistency mode.
func (n *instance) openRouter(p *components) {
	n.inbound.local = &router.Dispatcher{
		Topology:       n.members.View,
		Strong:         p.Limiter.Wrap(p.Coordinator),
		Eventual:       p.Limiter.Wrap(p.Eventual),
		OnNamespaceOps: p.KeyCounter.RecordOps,
		Holds:          n.holdTable,
		Latencies:      &p.Latencies,
		SlowLog:        &p.SlowLog,
		Reclaim:        p.Sweeper.Reclaim,
		OnClientOps: func(sender kv.BatchSender, ops []kv.Op, results []kv.Result) {
			p.HotKeys.RecordOps(ops, results)
			n.homing.Counter.Record(sender, ops)
		},
	}
	n.servers.OpenRouter(router.Config{
		Local:   n.inbound.local,
		Replica: p.Replica,
		Network: n.clientNetwork(),
		Rand:    n.cfg.Rand,
	})
	p.Router = n.servers.Router
}
