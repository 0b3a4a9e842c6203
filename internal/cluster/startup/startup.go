// Package startup makes a starting node a member of a cluster, with a valid incarnation. It decides the order of the
// steps and retries them. Package membership keeps the state that outlasts the start, and defines the terms seed,
// stale and quarantine. To rejoin is to start a new, empty incarnation.
//
// # Steps
//
//  1. [Starter.EnterCluster] checks with the peers whether the data directory is stale. If no peer responds, the node
//     stays in quarantine until one does, unless it is alone. A node without a topology skips the check.
//  2. EnterCluster loads the stored topology. Without one, it joins through the --join addresses (join.go) or creates
//     a cluster, alone or together with the other seeds (bootstrap.go).
//  3. [Starter.RaiseOldLevel] waits while the topology has the feature level of a much older release.
//  4. A node that has lost data, or whose directory is stale, rejoins: in EnterCluster if its directory has no
//     topology, and otherwise in [Starter.Rejoin]. It calls [Starter.Refresh] while it waits for other replicas.
//  5. [Starter.BeginRun] checks the open store against the peers' evidence, and adds this process to the history.
//
// # Goroutines and locks
//
// One goroutine calls the steps. Only the votes on the first topology arrive concurrently, and bootstrapVoter.mu
// guards them.
package startup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"unkai/internal/cluster/manager"
	"unkai/internal/cluster/membership"
	"unkai/internal/core/topology"
	"unkai/internal/peer/positions"
)

// config is the configuration of the Membership, and what only a start needs.
type config struct {
	membership.Config
	InitialTopology func() (topology.Topology, error)
	IsDurable       bool
}

// Starter runs the steps of one start.
type Starter struct {
	cfg       config
	members   *membership.Membership
	steps     *membership.StartupSteps
	positions *positions.Tracker
	bootstrap *bootstrapper

	manager *manager.Manager // Set by EnterCluster
	stale   bool             // The data directory is an older copy
}

// New registers the handler of the votes on the first topology. Call it before the network starts.
//
// initial returns the topology of a new cluster that contains only this node. isDurable means that the node keeps its
// data on a disk.
func New(members *membership.Membership, initial func() (topology.Topology, error), isDurable bool) *Starter {
	cfg := config{Config: members.Config(), InitialTopology: initial, IsDurable: isDurable}
	b := &bootstrapper{cfg: cfg, peerAddr: members.PeerAddr, voter: bootstrapVoter{file: cfg.Dir.BootstrapFile()}}
	bootstrapMethod.Handle(cfg.RPC, b.onBootstrap)
	return &Starter{
		cfg:       cfg,
		members:   members,
		steps:     members.StartupSteps,
		positions: members.Positions(),
		bootstrap: b,
	}
}

// EnterCluster makes this node a member of its previous cluster, a cluster that it joins, or a new
// one. It returns once the topology includes this node, or the directory is known to be stale.
func (st *Starter) EnterCluster(ctx context.Context) error {
	var err error
	if st.stale, err = st.steps.CheckDirectory(ctx); err != nil {
		return err
	}
	return st.openManager(ctx)
}

// Refresh keeps the topology current on a node that waits before it serves. It fails if the node must stop.
func (st *Starter) Refresh(ctx context.Context) error { return st.steps.Refresh(ctx) }

// IsStale reports whether the data directory is an older copy. If so, the caller must call Rejoin,
// drop the store's contents and then call Membership.AnnounceAddress.
func (st *Starter) IsStale() bool { return st.stale }

// openManager opens the manager with the stored topology, or one from joining or creating a
// cluster. It then stops the bootstrap voter, which is this node's Paxos acceptor for the first topology.
func (st *Starter) openManager(ctx context.Context) error {
	file := st.cfg.Dir.TopologyFile()
	initial := st.cfg.InitialTopology
	if _, err := os.Stat(string(file)); errors.Is(err, fs.ErrNotExist) {
		if _, err := os.Stat(st.cfg.Dir.StorePath()); err == nil {
			return fmt.Errorf("%s has a store but no file %s, which is needed to locate its keys; restore the whole directory from a copy",
				st.cfg.DataDir, filepath.Base(string(file)))
		}
		if len(st.cfg.Join) > 0 {
			// An existing directory without a topology means lost data, unless the node was still
			// bootstrapping.
			top, err := st.joinCluster(ctx, !st.cfg.Dir.IsNew() && !st.bootstrap.voter.hasVoted())
			if err != nil {
				return err
			}
			initial = func() (topology.Topology, error) { return *top, nil }
		}
		// A node without a topology has no data, so it also starts a new history of its runs.
		initial = st.withEmptyHistory(initial)
	}
	var err error
	if st.manager, err = st.steps.OpenManager(initial); err != nil {
		return err
	}
	if err := st.bootstrap.voter.stopVoting(); err != nil || st.stale {
		return err
	}
	st.steps.FetchNewestTopology(ctx)
	return st.steps.ActivateManager(ctx)
}
