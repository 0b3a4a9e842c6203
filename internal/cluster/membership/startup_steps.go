package membership

import (
	"context"
	"fmt"
	"time"

	"unkai/internal/cluster/manager"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// StartupSteps are the operations on a Membership that only package startup may call. That package decides their
// order, and calls them from one goroutine at a time.
type StartupSteps struct {
	*Heartbeater
	flusher *Flusher

	newest newestPeer
}

// Greeting is what a peer has reported in its response to Greet.
type Greeting struct {
	Epoch   kv.Epoch // 0 if the peer has no topology yet
	Version string   // Its release
}

// Greet exchanges full heartbeats with a peer, so that each node knows the other's addresses.
func (st *StartupSteps) Greet(ctx context.Context, id kv.NodeID) (Greeting, error) {
	h, err := st.exchangeHeartbeats(ctx, id, st.fullHeartbeat())
	if err != nil {
		return Greeting{}, err
	}
	return Greeting{h.Epoch, h.Version}, st.applyHeartbeat(id, h)
}

// TakeContact returns the last member that has contacted this node since the previous call, or 0.
func (st *StartupSteps) TakeContact() kv.NodeID { return kv.NodeID(st.contactedBy.Swap(0)) }

// FetchSnapshot returns a peer's topology without installing it.
func (st *StartupSteps) FetchSnapshot(ctx context.Context, id kv.NodeID) (*topology.Topology, error) {
	return manager.FetchSnapshot(ctx, newManagerCall(&st.network), id)
}

// StartIncarnation ends this node's current incarnation by a proposal of its own manager.
func (st *StartupSteps) StartIncarnation(ctx context.Context) error {
	_, err := st.admitter.StartIncarnation(ctx, st.cfg.Self.ID, 0 /* lost: any */, 0 /* bootID: local request */)
	return err
}

// OpenManager opens the manager with the stored topology, or else with that of initial. The manager does not vote yet.
func (st *StartupSteps) OpenManager(initial func() (topology.Topology, error)) (*manager.Manager, error) {
	file := st.cfg.Dir.TopologyFile()
	if err := restoreTopologyFile(file, st.source.topologyAtStart, st.cfg.Log); err != nil {
		return nil, err
	}
	mgr, err := manager.Open(manager.Config{
		Self:              st.cfg.Self.ID,
		TopologyFile:      managerFile{file},
		PaxosFile:         &st.source.paxosFile,
		Call:              newManagerCall(&st.network),
		Now:               st.cfg.Clock.Now,
		Earliest:          st.cfg.Clock.Earliest,
		Log:               st.cfg.Log,
		OnTopologyChange:  st.onTopologyChange,
		Rand:              st.cfg.Rand,
		Timeout:           time.Second,
		PredictLateWrites: st.flusher.predictLateWrites, // a flush spares the later writes of nodes that miss it
		OnUnsavedTopology: st.source.onUnsavedTopology,
		OnUnsavedVote:     func(err error, retry func() error) { st.ReportFailedWrite(taskVotes, err, retry) },
		Retries:           st.cfg.Retries,
	}, initial)
	if err != nil {
		return nil, err
	}
	st.source.openManager.Store(mgr)
	return mgr, nil
}

// AllowVotes lets the open manager vote and serve requests.
func (st *StartupSteps) AllowVotes() { st.source.votingManager.Store(st.source.openManager.Load()) }

// ActivateManager is like AllowVotes, but also prepares the other parts for Run. It fails if this node was removed.
func (st *StartupSteps) ActivateManager(ctx context.Context) error {
	st.AllowVotes()
	top := st.source.Topology()
	if _, ok := top.Node(st.cfg.Self.ID); !ok {
		return fmt.Errorf("%s: node %v: %w", st.cfg.DataDir, st.cfg.Self.ID, topology.ErrRemoved)
	}
	// If this node is drained, its later removal is the planned end of a detach.
	st.source.drained.recordTopology(&top.Placement, st.cfg.Self.ID)
	st.gossiper.updateConnections(top)
	st.updateClock() // passes the members to the clock
	st.leaveQuarantineIfAlone(ctx)
	return st.source.raiseDirectoryFormat(&top.View)
}

// onTopologyChange is the manager's callback for every topology after the first.
func (st *StartupSteps) onTopologyChange() {
	if known := st.source.KnownTopology(); known != nil {
		st.lag.expireReports(known.Epoch) // this node may have caught up with its peers
	}
	top := st.source.Topology()
	if top == nil {
		return // a scheduled flush may commit before this node has rejoined
	}
	if err := st.source.raiseDirectoryFormat(&top.View); err != nil {
		st.cfg.Log.Error("failed to mark the data directory as unreadable by earlier releases",
			"err", err,
			"hint", "check the disk's health, free space and permissions; do not start an earlier release on this directory")
	}
	st.gossiper.stepNow.Notify()
	st.cfg.OnTopologyChange(top)
	st.source.checkMembership(&top.Placement)
}
