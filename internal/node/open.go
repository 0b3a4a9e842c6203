package node

import (
	"context"
	"errors"
	"time"

	"unkai"
	"unkai/internal/cluster/controller"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/eventual"
	"unkai/internal/datapath/replica"
	"unkai/internal/datapath/router"
	"unkai/internal/peer"
	"unkai/internal/query/indexes"
	"unkai/internal/query/listing"
	"unkai/internal/query/nsstats"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/replication/repair"
	"unkai/internal/replication/throttle"
	"unkai/internal/replication/transfer"
	"unkai/internal/store"
)

// openComponents opens the components that use the store, starts the background tasks, and admits
// peers.
func (n *instance) openComponents(ctx context.Context) error {
	opened := &n.store
	engine, ballots := opened.engine, n.dir.BallotFile()
	minCounter, err := ballots.MinCounter()
	if err = errors.Join(ctx.Err(), err); err != nil {
		return err
	}
	network, topology := n.members.Network(), n.members.Topology
	p := &components{Engine: engine, Replica: replica.New(engine, n.id, topology), Throttle: &throttle.Pacer{
		RequestTimeout: n.cfg.RequestTimeout,
		Migrating: func() bool {
			top := topology()
			return top.CountMigrating() > 0 && (top.Job == nil || !top.Job.Paused)
		},
		PollReceivers: func(ctx context.Context) throttle.Ratios {
			return throttle.FetchReceiverRatios(ctx, n.inbound.rpc, topology(), n.id, n.members.IsReachable)
		},
	}}
	p.Replica.PresizeTrees = n.cfg.Store == StoreDisk // A memory store scans quickly, and would notice the cache misses
	n.restoreTrees(p, opened)
	var prefetch func([]store.Location)
	if e, ok := engine.(store.Prefetcher); ok {
		prefetch = e.Prefetch
	}
	p.Coordinator = coordinator.New(coordinator.Config{
		Self: n.id, Local: p.Replica, Prefetch: prefetch, Topology: topology, Alive: network.IsAlive, RoundTrip: network.RoundTrip, OnNewerTopology: n.members.NotifyNewerTopology,
		Remote: func(id unkai.NodeID) coordinator.Replica { return n.remotes.Get(id) },
		Now:    n.process.clock.Earliest, MaxValue: n.cfg.MaxValue, Timeout: n.cfg.RequestTimeout * 3 / 4, // Shorter than the calling router's timeout
		MinCounter: minCounter, Reserve: ballots.Reserve, Rand: n.cfg.Rand, SlowLog: &p.SlowLog,
		// A full memory store still accepts values that fit into its free slots.
		Full: func(id unkai.NodeID) bool { return n.cfg.Store != StoreMemory && n.members.IsFull(id) },
	})
	p.Replica.Lineage = p.Coordinator.Lineage
	p.KeyCounter = nsstats.New(nsstats.Config{
		Replica: p.Replica, Hints: func() *replica.Local { return p.Eventual.Hints() }, Topology: topology, IsCoordinator: n.isCoordinator,
		Now: n.process.clock.Earliest,
	})
	p.Eventual = n.newEventual(p, minCounter)
	p.Limiter = n.newLimiter(p)
	n.inbound.local = &router.Dispatcher{
		Topology: topology, Strong: p.Limiter.Wrap(p.Coordinator), Eventual: p.Limiter.Wrap(p.Eventual), OnNamespaceOps: p.KeyCounter.RecordOps,
		Latencies: &p.Throttle.Latencies, OnClientOps: p.HotKeys.RecordOps, SlowLog: &p.SlowLog,
	}
	p.Router = router.New(router.Config{
		Local: n.inbound.local, Self: n.id, Topology: topology, Network: network,
		Timeout: n.cfg.RequestTimeout, MaxRunning: n.cfg.MaxRunning(), SlowLog: &p.SlowLog, Rand: n.cfg.Rand,
	})
	client := &bucketrpc.Client{
		Self: n.id, Topology: topology, Replica: p.Replica, Reachable: network.IsAlive, RoundTrip: network.RoundTrip,
		Throttle: p.Throttle, RebuildThrottle: &p.Throttle.Rebuild, Log: n.cfg.Log,
		EnsureReplicated: func(keys [][]byte) error {
			return router.EnsureReplicated(topology(), p.Coordinator, p.Eventual, keys)
		},
		Send: func(ctx context.Context, to unkai.NodeID, request []byte) ([]byte, error) {
			return peer.CallSync(ctx, network, to, peer.MsgRepair, request)
		},
	}
	p.Repairer = &repair.Repairer{
		Client: client, Now: n.cfg.Now, OnBucketEqual: p.Eventual.OnBucketEqual, Timestamp: p.Eventual.Timestamp, NeedsComparison: p.Eventual.NeedsComparison,
		ComparePairDigest: func(ctx context.Context, to unkai.NodeID, digest uint64) (same bool, err error) {
			if n.port == nil || n.port.SupportsPairDigest(to) {
				same, err = repair.PairDigestMethod.Call(ctx, n.inbound.rpc, to, digest)
			}
			return same, err
		},
	}
	p.Indexes = indexes.Open(indexes.Config{
		Engine: engine, Topology: topology, StateFile: n.dir.IndexesFile(), WaitForThrottle: client.WaitForThrottle, RelaxedSync: n.cfg.Store == StoreDisk && n.cfg.Sync != "always",
		SeekCost: seekCost[n.cfg.Store], CanPurge: p.Repairer.CanPurge, SavedDirtySet: opened.checkpoint.indexes, Log: n.cfg.Log,
	})
	if opened.discarded {
		p.Indexes.OnStoreDiscarded()
	}
	p.Migrator = &transfer.Migrator{Client: client, Buckets: localBuckets{p.Replica, p.Eventual, p.Indexes}, StoreHint: p.Eventual.StoreHint, MayDrop: n.mayDropBucket}
	p.Lister = &listing.Lister{Client: client, RunBatch: p.Router.Do, Now: n.cfg.Now, Indexes: p.Indexes}
	p.Sweeper = &replica.Sweeper{
		Replica: p.Replica, Expire: n.expireKeys, ShouldExpire: n.shouldExpire, Now: n.process.clock.Earliest,
		CheckPurge: p.Repairer.CanPurge, PurgeOnPeers: p.Repairer.PurgeOnPeers, Alive: network.IsAlive, ShouldTakeOver: n.isCoordinatorFull,
		OnError: func(b unkai.Bucket, err error) {
			n.cfg.Log.Warn("failed to garbage-collect a bucket; retrying", "bucket", b, "err", err)
		},
	}
	n.inbound.local.Reclaim = p.Sweeper.Reclaim
	p.Scrubber = &replica.Scrubber{Replica: p.Replica, Position: n.dir.ScrubFile(), OnError: func(b unkai.Bucket, err error) {
		n.cfg.Log.Warn("failed to scrub a bucket; retrying", "bucket", b, "err", err)
	}}
	p.Controller = controller.New(controller.Config{
		Self: n.id, Managers: n.members, Nodes: controller.Client{Members: n.members, RPC: n.inbound.rpc},
		DrainTimeout: n.cfg.DrainTimeout, MinAutoReplace: n.cfg.MinAutoReplace, Now: n.cfg.Now, Log: n.cfg.Log,
		OnPoll: n.jobs.RecordProgress, OnForecasts: n.members.SetForecasts,
	})
	opened.checkpoint = checkpoint{} // Frees its memory
	p.Memcache = n.newMemcache()
	n.components.Store(p)
	n.startTasks(p)
	n.admitPeers(p)
	return nil
}

func (n *instance) startTasks(p *components) {
	n.serveMemcache()
	if n.servers.http != nil || n.servers.metrics != nil { // Only the metrics use the result
		n.process.Go(n.status.SyncLastBackup)
	}
	restorer := &repair.Restorer{
		Self: n.id, Topology: n.members.Topology, Replica: p.Replica, EnsureReplicated: replicateKeyFunc(p, n.members.Topology), RenewEpochs: n.members.RenewEpochs, Log: n.cfg.Log,
	}
	// Stagger the tasks so that timers with the same period never fire together. This also makes
	// their order deterministic in the simulation.
	for i, run := range []func(context.Context){
		p.Sweeper.Run, n.servers.admission.run, p.Throttle.Run, p.Migrator.Run, p.Repairer.Run, restorer.Run, p.Scrubber.Run,
		p.KeyCounter.Run, n.members.Run, n.inbound.watchServer.Run, p.Controller.Run,
		func(ctx context.Context) { p.Eventual.Run(ctx, eventual.RPCClient{RPC: n.inbound.rpc}) },
		func(ctx context.Context) { p.runSampler(ctx, n.cfg.Now, n.status.SampleGateways) }, p.Indexes.Run, n.servers.eventReporter.WatchNodes,
		p.Limiter.Run, p.Router.Run,
	} {
		n.process.Go(func(ctx context.Context) {
			time.Sleep(time.Duration(i) * time.Microsecond)
			run(ctx)
		})
	}
}

// seekCost is the number of bytes that each store can scan in the time of one point lookup.
var seekCost = map[string]int{StoreDisk: 2 << 10, StoreMemory: 64}

// isCoordinator reports whether this node is the first reachable replica of a bucket.
func (n *instance) isCoordinator(b unkai.Bucket) bool {
	for _, id := range n.members.Topology().Route(b).Members {
		if id == n.id {
			return true
		}
		if n.members.IsReachable(id) {
			return false
		}
	}
	return false
}

// shouldExpire reports whether this node expires the items of a bucket. It follows the cluster's home
// zone, because a tombstone from another node would cost the coordinator's next write a prepare.
func (n *instance) shouldExpire(b unkai.Bucket) bool {
	top := n.members.Topology()
	if home := top.HomeZone(nil); home != "" {
		return top.CoordinatorInZone(home, top.Route(b), func(id unkai.NodeID) bool { return id == n.id || n.members.IsReachable(id) }) == n.id
	}
	return n.isCoordinator(b)
}

// isCoordinatorFull reports whether the node that expires the items of a bucket is full. That node
// lacks the items that it has rejected.
func (n *instance) isCoordinatorFull(b unkai.Bucket) bool {
	top := n.members.Topology()
	return n.members.IsFull(top.CoordinatorInZone(top.HomeZone(nil), top.Route(b), n.members.IsReachable))
}

// expireKeys reads expired keys, which makes their coordinator replace them with tombstones.
func (n *instance) expireKeys(keys [][]byte) {
	var b unkai.Batch
	for _, k := range keys {
		op := b.Add()
		op.Key, op.NoValue, op.NoBump, op.Background = k, true, true, true
	}
	for len(b.Results) < len(b.Ops) {
		n.inbound.local.Dispatch(&b)
	}
}
