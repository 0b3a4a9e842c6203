package node

import (
	"context"
	"errors"
	"time"

	"unkai"
	"unkai/internal/node/coordinator"
	"unkai/internal/node/eventual"
	"unkai/internal/node/exchange"
	"unkai/internal/node/gateway"
	"unkai/internal/node/indexes"
	"unkai/internal/node/listing"
	"unkai/internal/node/namespaces"
	"unkai/internal/node/pace"
	"unkai/internal/node/repair"
	"unkai/internal/node/replica"
	"unkai/internal/node/status"
	"unkai/internal/node/steward"
	"unkai/internal/node/transfer"
	"unkai/internal/peer"
	"unkai/internal/store"
)

// openParts opens the store and all that works with it, starts what runs by itself, and lets
// the other nodes in.
func (n *Node) openParts(ctx context.Context) error {
	engine, err := n.openStore(ctx)
	if err != nil {
		return err
	}
	used := n.dir.Ballots()
	floor, err := used.Floor()
	if err = errors.Join(ctx.Err(), err); err != nil {
		return errors.Join(err, engine.Close())
	}
	network, topology := n.members.Network(), n.members.Topology
	p := &status.Parts{Engine: engine, Replica: replica.New(engine, n.id, topology), Pacer: &pace.Pacer{
		Moving: func() bool {
			top := topology()
			return top.Moving() > 0 && (top.Job == nil || !top.Job.Paused)
		},
		Receivers: n.members.ReceiversWait,
	}}
	var prefetch func([]store.Place)
	if e, ok := engine.(store.Prefetcher); ok {
		prefetch = e.Prefetch
	}
	p.Coordinator = coordinator.New(coordinator.Config{
		Self: n.id, Local: p.Replica, Prefetch: prefetch, Topology: topology, Alive: network.Alive, Behind: n.members.Behind,
		Remote: func(id unkai.NodeID) coordinator.Replica { return n.remotes.Of(id) },
		Now:    n.life.clock.Earliest, MaxValue: n.cfg.MaxValue, Timeout: n.cfg.RequestTimeout * 3 / 4, // another node's gateway waits for it
		MinCounter: floor, Reserve: used.Reserve, Rand: n.cfg.Rand, Slow: &p.Slow,
		// A full memory store still accepts values that fit into its free slots.
		Full: func(id unkai.NodeID) bool { return n.cfg.Store != Memory && n.members.Full(id) },
	})
	p.Replica.Lineage = p.Coordinator.Lineage
	p.Counter = namespaces.New(namespaces.Config{
		Replica: p.Replica, Hints: func() *replica.Local { return p.Always.Hints() }, Topology: topology, Mine: n.coordinates,
		Writes: func() int64 { return engine.Stats().Writes }, Now: n.life.clock.Earliest,
	})
	p.Always = n.newAlways(p, floor)
	n.inbound.local = &pace.Measured{
		Coordinator: &eventual.Regimes{Topology: topology, Strong: p.Coordinator, Always: p.Always, Ran: p.Counter.Ran}, Latencies: &p.Pacer.Latencies,
		Ran: p.HotKeys.Ran, Slow: &p.Slow,
	}
	p.Gateway = gateway.New(gateway.Config{
		Local: n.inbound.local, Self: n.id, Topology: topology, Network: network,
		Timeout: n.cfg.RequestTimeout, MaxRunning: int64(n.cfg.MaxConns) * opsPerConn, Slow: &p.Slow, Rand: n.cfg.Rand,
	})
	client := &exchange.Client{
		Self: n.id, Topology: topology, Replica: p.Replica, Reachable: network.Alive, Pace: p.Pacer, Log: n.cfg.Log,
		EnsureReplicated: func(keys [][]byte) error {
			return eventual.EnsureReplicated(topology(), p.Coordinator, p.Always, keys)
		},
		Ask: func(ctx context.Context, to unkai.NodeID, question []byte) ([]byte, error) {
			return peer.Ask(ctx, network, to, peer.Repair, question)
		},
	}
	p.Repairer = &repair.Repairer{
		Client: client, Now: n.cfg.Now, Equal: p.Always.Equal, Moment: p.Always.Moment,
		Same: func(ctx context.Context, to unkai.NodeID, sum uint64) (same bool, err error) {
			if n.port == nil || n.port.Compares(to) {
				err = n.members.Ask(ctx, to, "same", sum, &same)
			}
			return same, err
		},
	}
	p.Mover = &transfer.Mover{Client: client, Buckets: held{p.Replica, p.Always}, Keep: p.Always.Keep}
	p.Indexes = indexes.Open(indexes.Config{
		Engine: engine, Topology: topology, File: n.dir.Indexes(), Pace: client.Yield, Loose: n.cfg.Store == Disk && n.cfg.Sync != "always",
		Seek: seekCost[n.cfg.Store], CanPurge: p.Repairer.CanPurge, Log: n.cfg.Log,
	})
	p.Lister = &listing.Lister{Client: client, Read: p.Gateway.Do, Now: n.cfg.Now, Indexes: p.Indexes}
	p.Sweeper = &replica.Sweeper{
		Replica: p.Replica, Expire: n.expire, Mine: n.coordinates, Now: n.life.clock.Earliest,
		CanPurge: p.Repairer.CanPurge, Alive: network.Alive,
		Failed: func(b unkai.Bucket, err error) {
			n.cfg.Log.Warn("failed to garbage-collect a bucket; retrying", "bucket", b, "err", err)
		},
	}
	p.Scrubber = &replica.Scrubber{Replica: p.Replica, Failed: func(b unkai.Bucket, err error) {
		n.cfg.Log.Warn("failed to scrub a bucket; retrying", "bucket", b, "err", err)
	}}
	p.Steward = steward.New(steward.Config{
		Self: n.id, Managers: n.members, Nodes: n.members, DrainGrace: n.cfg.Farewell, Patience: n.cfg.Patience, Now: n.cfg.Now, Log: n.cfg.Log,
		Looks: n.jobs.Note, Forecasts: n.members.Forecast,
	})
	p.Clients = n.newMemcache()
	n.parts.Store(p)
	n.run(p)
	n.admitPeers(p)
	return nil
}

// run starts what a node does by itself.
func (n *Node) run(p *status.Parts) {
	ctx, cancel := context.WithCancel(context.Background())
	n.life.cancel = cancel
	n.serveMemcache()
	restorer := &repair.Restorer{
		Self: n.id, Topology: n.members.Topology, Replica: p.Replica, EnsureReplicated: ensureKey(p, n.members.Topology), Renew: n.members.Renew, Log: n.cfg.Log,
	}
	// Each begins a moment after the one before: what they do with the same period is never due
	// at once, and in the simulation, where nothing else takes time, always in the same order.
	for i, run := range []func(context.Context){
		p.Sweeper.Run, n.servers.admission.run, p.Pacer.Run, p.Mover.Run, p.Repairer.Run, restorer.Run, p.Scrubber.Run,
		p.Counter.Run, n.members.Run, n.inbound.followers.Run, p.Steward.Run,
		func(ctx context.Context) { p.Always.Run(ctx, deletes{n.members.Membership}) },
		func(ctx context.Context) { p.Count(ctx, n.cfg.Now) }, p.Indexes.Run,
	} {
		n.life.running.Go(func() {
			time.Sleep(time.Duration(i) * time.Microsecond)
			run(ctx)
		})
	}
}

// seekCost is how many bytes a store reads in order while it would look up one record.
var seekCost = map[string]int{Disk: 2 << 10, Memory: 64}

// coordinates reports whether this node is the first replica of a bucket that is
// alive.
func (n *Node) coordinates(b unkai.Bucket) bool {
	for _, id := range n.members.Topology().Route(b).Members {
		if id == n.id {
			return true
		}
		if n.members.Reachable(id) {
			return false
		}
	}
	return false
}

// expire reads keys that have expired, which makes them tombstones.
func (n *Node) expire(keys [][]byte) {
	var b unkai.Batch
	for _, k := range keys {
		op := b.Add()
		op.Key, op.NoValue, op.NoBump = k, true, true
	}
	for len(b.Results) < len(b.Ops) {
		n.inbound.local.Coordinator.Do(&b)
	}
}
