package hostile_test

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/eventual"
	"unkai/internal/datapath/handover"
	"unkai/internal/datapath/replica"
	"unkai/internal/datapath/router"
	"unkai/internal/datapath/sweep"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/replication/repair"
	"unkai/internal/replication/transfer"
	"unkai/internal/store"
	"unkai/internal/test/peertest"
)

const (
	// batchTimeout is short enough for some batches to abandon their rounds.
	batchTimeout = 400 * time.Millisecond
	callTimeout  = 200 * time.Millisecond
)

// node is what outlasts a process.
type node struct {
	id       kv.NodeID
	topology atomic.Pointer[topology.Topology]
	process  atomic.Pointer[process]
	reserved atomic.Uint64
	skew     int64 // Of its clock, in milliseconds
	// syncScale and pauseScale are the scales of its fsyncs and of the pauses of its goroutines.
	syncScale, pauseScale time.Duration
	isLazy                bool // See disk.isLazy
}

// process is one life of a node, with the real components of its data path.
type process struct {
	*node
	run    *run
	isDead atomic.Bool
	ctx    context.Context
	cancel context.CancelFunc
	// operations counts the clients' running batches. hasProposed means that one has sent a prepare or an accept.
	operations  atomic.Int32
	hasProposed atomic.Bool

	disk, hintDisk *disk
	local          *replica.Local
	server         *replica.Server
	turns          *handover.Table
	strong         *coordinator.Coordinator
	eventual       *eventual.Coordinator
	dispatcher     *router.Dispatcher
	mux            bucketrpc.Mux
	repairer       *repair.Repairer
	migrator       *transfer.Migrator
	sweeper        *sweep.Sweeper
}

var discardLog = slog.New(slog.DiscardHandler)

func (n *node) view() *topology.View { return &n.topology.Load().View }

func (p *process) now() int64 { return p.run.now() + p.skew }

func (p *process) linkTo(id kv.NodeID) link { return p.run.link(p.id, id) }

// peersOf returns the views that an endpoint supplies. No node is busy in them, which lets more rounds compete.
func (p *process) peersOf(e endpoint) nodestate.Source {
	return peertest.Peers(len(p.run.first.Nodes), func(id kv.NodeID) nodestate.Peer {
		if id != p.id && !e.IsAlive(id) {
			return nodestate.Peer{State: nodestate.Down}
		}
		return nodestate.Peer{State: peertest.StateIf(p.linkTo(id).seemsSlow, nodestate.Slow)}
	})
}

func (r *run) startProcess(n *node, stored, hints contents) {
	p := &process{node: n, run: r, disk: r.openDisk(stored, n)}
	p.ctx, p.cancel = context.WithCancel(r.ctx)
	p.local = replica.New(p.disk, n.id, n.view)
	remotes := &replica.Remotes{Network: endpoint{process: p}, Timeout: callTimeout}
	p.startStrong(remotes)
	p.server = &replica.Server{Replica: p.local}
	p.dispatcher = &router.Dispatcher{Topology: n.view, Strong: p.strong}
	if r.isEventual {
		p.hintDisk = r.openDisk(hints, n)
		p.startEventual(remotes)
	}
	p.startReplication()
	n.process.Store(p)
}

func (p *process) startStrong(remotes *replica.Remotes) {
	lastReserved := p.reserved.Load()
	p.turns = handover.New(handover.Config{
		Self:     p.id,
		Network:  endpoint{process: p, isForHandover: true},
		Topology: p.view,
		Peers:    p.peersOf(endpoint{process: p, isForHandover: true}),
		Timeout:  batchTimeout / 3,
	})
	p.strong = coordinator.New(coordinator.Config{
		Self:            p.id,
		Local:           pausingReplica{p.local, p},
		Remote:          func(id kv.NodeID) coordinator.Replica { return remotes.Get(id) },
		SendReads:       remotes.SendReads,
		NewAccepts:      remotes.NewAccepts,
		Peers:           p.peersOf(endpoint{process: p}),
		Turns:           p.turns,
		OnNewerTopology: p.fetchTopology,
		Topology:        p.view,
		Now:             p.now,
		MaxValue:        1 << 10,
		Timeout:         batchTimeout,
		MinCounter:      lastReserved,
		Reserve:         p.reserve,
		Rand:            p.run.uint64,
	})
	p.local.EnableVolatilePromises(lastReserved, p.strong.IsReserved)
	p.run.background.Go(func() { p.strong.RunReservations(p.ctx) })
}

func (p *process) reserve(counter uint64) error {
	if p.isDead.Load() {
		return store.ErrFailed
	}
	p.reserved.Store(counter)
	return nil
}

func (p *process) startEventual(remotes *replica.Remotes) {
	p.eventual = eventual.New(eventual.Config{
		Self:            p.id,
		Local:           p.local,
		OpenHintStore:   func() (store.Engine, error) { return p.hintDisk, nil },
		MaxHintBytes:    1 << 20,
		Remote:          func(id kv.NodeID) eventual.Peer { return remotes.Get(id) },
		Peers:           p.peersOf(endpoint{process: p}),
		OnNewerTopology: p.fetchTopology,
		Topology:        p.view,
		Now:             p.now,
		MaxValue:        1 << 10,
		Timeout:         batchTimeout,
		ReserveBallot:   p.strong.ReserveBallot,
		MinCounter:      p.reserved.Load(),
		Rand:            p.run.uint64,
		Log:             discardLog,
	})
	if !p.eventual.OpenHints() {
		p.run.t.Error("failed to open the hint store")
	}
	p.server.Hints = p.eventual.Hints
	p.dispatcher.Eventual = p.eventual
	p.run.background.Go(func() { p.eventual.WatchPeers(p.ctx) })
}

func (p *process) startReplication() {
	isCut := func(id kv.NodeID) bool { return id != p.id && p.linkTo(id).isCut }
	client := &bucketrpc.Client{
		Self:             p.id,
		Topology:         p.topology.Load,
		Replica:          p.local,
		Peers:            peertest.PeersWith(len(p.run.first.Nodes), nodestate.Down, isCut),
		Send:             p.sendBucketRPC,
		EnsureReplicated: p.strong.EnsureReplicated,
		Log:              discardLog,
	}
	p.repairer = &repair.Repairer{Client: client, Now: p.now, Timestamp: func() uint64 { return 0 }}
	p.migrator = &transfer.Migrator{Client: client, Buckets: localBuckets{p.local, p}}
	if p.eventual != nil {
		client.EnsureReplicated = p.eventual.EnsureReplicated
		p.repairer.OnBucketEqual = p.eventual.OnBucketEqual
		p.repairer.Timestamp = p.eventual.Timestamp
		p.migrator.Hints = slowHints{p}
	}
	p.mux = bucketrpc.Mux{}
	p.repairer.RegisterHandlers(p.mux)
	p.migrator.RegisterHandlers(p.mux)
	p.sweeper = &sweep.Sweeper{
		Replica:      p.local,
		Schedule:     p.local.Sweeps,
		Expire:       p.expire,
		CheckPurge:   p.repairer.CanPurge,
		PurgeOnPeers: p.repairer.PurgeOnPeers,
		Now:          p.now,
		OnError:      func(kv.Bucket, error) {}, // A crash or a full disk fails a sweep
	}
	if p.run.hasRepair {
		p.run.background.Go(func() { p.repairer.Run(p.ctx) })
	}
	if p.run.migration != nil {
		p.run.background.Go(func() { p.migrator.Run(p.ctx) })
	} else if p.eventual != nil && p.local.HasFormerCopy(p.run.bucket) { // It is empty, and a migrator costs more
		changed := p.view().Route(p.run.bucket).ChangedEpoch
		p.run.background.Go(func() { _ = p.local.Drop(p.run.bucket, changed) }) // A crash fails the drop
	}
}

// expire is not expected, because no TTL ends within a run.
func (p *process) expire([][]byte) { p.run.t.Error("the sweeper has found an expired item") }

type localBuckets struct {
	*replica.Local
	process *process
}

func (l localBuckets) Drop(b kv.Bucket, changed kv.Epoch) error {
	if l.process.eventual != nil {
		l.process.eventual.OnRecordsDropped(b)
	}
	return l.Local.Drop(b, changed)
}

// fetchTopology gets a newer topology from another node, after a delay.
func (p *process) fetchTopology(from kv.NodeID) {
	time.AfterFunc(p.run.delay(20*time.Millisecond), func() { p.learn(p.run.node(from).topology.Load()) })
}

func (n *node) learn(top *topology.Topology) {
	if n.process.Load().run.isCutOff(n.id) {
		return
	}
	for current := n.topology.Load(); current.Epoch < top.Epoch; current = n.topology.Load() {
		if n.topology.CompareAndSwap(current, top) {
			n.process.Load().migrator.NotifyChange()
		}
	}
}

// restart replaces the process. Its clients get no further response.
func (p *process) restart(losesPower bool) {
	p.isDead.Store(true)
	p.cancel()
	var hints contents
	if p.hintDisk != nil {
		hints = p.hintDisk.fail(losesPower)
	}
	p.run.startProcess(p.node, p.disk.fail(losesPower), hints)
}

// pausingReplica pauses a coordinator's goroutine around the calls to its own replica, as a scheduler may.
type pausingReplica struct {
	*replica.Local
	process *process
}

func (l pausingReplica) pause() {
	if r := l.process.run; r.intN(6) == 0 {
		time.Sleep(r.delay(l.process.pauseScale))
	}
}

func (l pausingReplica) Read(c *replica.Call) bool {
	l.pause()
	defer l.pause()
	return l.Local.Read(c)
}

func (l pausingReplica) Prepare(c *replica.Call) bool {
	l.process.recordProposal()
	l.pause()
	return l.Local.Prepare(c)
}

func (l pausingReplica) Accept(c *replica.Call) bool {
	l.process.recordProposal()
	l.pause()
	return l.Local.Accept(c)
}

// recordProposal notes whether another node is in the middle of a client's proposal too.
func (p *process) recordProposal() {
	if p.operations.Load() == 0 {
		return
	}
	p.hasProposed.Store(true)
	for _, n := range p.run.nodes {
		if other := n.process.Load(); other != p && other.hasProposed.Load() {
			p.run.hasCompeted.Store(true)
		}
	}
}

// do runs a client's batch. If the process dies, the client cannot know what became of the operations.
func (p *process) do(ops ...kv.Op) []kv.Result {
	b := kv.Batch{Ops: ops}
	p.operations.Add(1)
	b.Run(p.dispatcher.Dispatch)
	if p.operations.Add(-1) == 0 {
		p.hasProposed.Store(false)
	}
	if p.isDead.Load() {
		for i := range b.Results {
			b.Results[i] = kv.Result{Status: kv.InDoubt, Err: errCrashed}
		}
	}
	return b.Results
}
