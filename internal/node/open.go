package node

import (
	"context"
	"errors"

	"unkai/internal/cluster/controller"
	"unkai/internal/datapath/eventual"
	"unkai/internal/query/indexes"
	"unkai/internal/query/listing"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/replication/repair"
	"unkai/internal/replication/transfer"
)

// openComponents opens the components that use the store, starts the background tasks, and admits peers. It
// is the last part of instance.open. The components refer to each other through p, and some callbacks use a
// field of p that is set later.
func (n *instance) openComponents(ctx context.Context) error {
	minCounter, err := n.data.loadBallots(ctx) // This node has used no ballot with a higher counter
	if err = errors.Join(ctx.Err(), err); err != nil {
		return err
	}
	p := &components{Engine: n.data.store.engine}
	n.openClientSide(p)
	n.openReplica(p)
	n.openCoordinators(p, minCounter, n.newBallotReserver().reserve)
	p.Throttle = n.newPacer(p)
	client := n.newBucketClient(p)
	n.openRepair(p, client)
	n.openRouter(p)
	n.openQuery(p, client)
	p.Migrator = &transfer.Migrator{
		Client:         client,
		Buckets:        localBuckets{p.Replica, p.Eventual, p.Indexes},
		Hints:          p.Eventual,
		RecordHintLoss: n.hintLoss.Record,
		MayDrop:        n.data.mayDropBucket,
	}
	p.Controller = controller.New(controller.Config{
		Self:           n.id,
		Managers:       n.members,
		Peers:          n.health.Peers,
		Nodes:          controller.Client{Members: n.members, RPC: n.rpc},
		DrainTimeout:   n.cfg.DrainTimeout,
		MinAutoReplace: n.cfg.MinAutoReplace,
		Now:            n.cfg.Now,
		Log:            n.cfg.Log,
		Retries:        &n.retries,
		OnPoll:         n.jobs.RecordProgress,
		OnForecasts:    n.members.Heartbeater.SetForecasts,
	})
	n.data.store.checkpoint = checkpoint{} // Frees its memory
	n.keys.components.Store(p)
	// Nodes request permits from each other, so that they take turns running a bucket's rounds. Until this handler is
	// open, such requests are rejected, and their senders treat a rejection as a permit. It must therefore open before
	// this node runs its first round.
	n.inbound.handovers.open(p.Turns)
	n.startTasks(p)
	n.admitPeers(p)
	// The first heartbeat must report that this node serves. Otherwise its peers count it as down
	// until the next one.
	n.process.Go(n.members.Run)
	return nil
}

// openQuery opens the indexes and the lister. It needs the repairer and the router.
func (n *instance) openQuery(p *components, client *bucketrpc.Client) {
	p.Indexes = indexes.Open(indexes.Config{
		Engine:          p.Engine,
		Topology:        n.members.Topology,
		StateFile:       n.data.dir.IndexesFile(),
		WaitForThrottle: client.WaitForThrottle,
		RelaxedSync:     n.cfg.Store == StoreDisk && n.cfg.Sync != "always",
		SeekCost:        seekCost[n.cfg.Store],
		CanPurge:        p.Repairer.CanPurge,
		SavedDirtySet:   n.data.store.checkpoint.indexes,
		Retries:         &n.retries,
		Log:             n.cfg.Log,
	})
	if n.data.store.discarded {
		p.Indexes.OnStoreDiscarded()
	}
	p.Lister = listing.New(listing.Config{
		Client:   client,
		RunBatch: p.Router.Do,
		Now:      n.cfg.Now,
		Indexes:  p.Indexes,
		SlowLog:  &p.SlowLog,
	})
	p.Deleter = n.keys.newDeleter()
}

// seekCost is the number of bytes that each store can scan in the time of one point lookup.
var seekCost = map[string]int{StoreDisk: 2 << 10, StoreMemory: 64}

// startTasks starts the client servers and the background loops. They run until the instance closes.
func (n *instance) startTasks(p *components) {
	n.serveClients()
	if n.servers.HTTP != nil || n.servers.Metrics != nil { // Only those ports report the result
		n.process.Go(n.status.SyncLastBackup)
	}
	restorer := &repair.Restorer{
		Self:             n.id,
		Topology:         n.members.Placement,
		Replica:          p.Replica,
		EnsureReplicated: replicateKeyFunc(p, n.members.View),
		RenewEpochs:      n.members.RenewEpochs,
		Log:              n.cfg.Log,
	}
	for _, run := range []func(context.Context){
		p.Sweeper.Run,
		n.listeners.run,
		p.Throttle.Run,
		p.Migrator.Run,
		p.Repairer.Run,
		restorer.Run,
		p.Scrubber.Run,
		func(ctx context.Context) { n.watchHints(ctx, p) },
		func(ctx context.Context) { p.KeyCounter.Run(ctx, p.Eventual.Hints) },
		n.inbound.watchServer.Run,
		p.Controller.Run,
		func(ctx context.Context) { p.Eventual.Run(ctx, eventual.RPCClient{RPC: n.rpc}) },
		func(ctx context.Context) { p.runSampler(ctx, n.cfg.Now, n.status.EndSample) },
		p.Indexes.Run,
		n.status.WatchNodes,
		n.selfCheck.Run,
		func(ctx context.Context) { n.selfCheck.WatchDisk(ctx, p.Replica) },
		n.status.SyncGateways,
		n.enforceInitialUsers,
		p.Limiter.Run,
		p.Router.Run,
		p.Turns.Run,
		n.homing.Run,
		p.Coordinator.RunReservations,
		func(ctx context.Context) { n.runHealthMonitor(ctx, p) },
	} {
		n.process.Go(run)
	}
}
