package controller

import (
	"context"
	"log/slog"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/telemetry/retries"
)

// This file declares what a Controller needs from its node.

// Managers reads and changes the topology.
type Managers interface {
	// Topology returns the newest topology that this node knows.
	Topology() *topology.Topology
	// HasPendingProposal reports whether a topology was proposed but not yet committed.
	// FinishProposal commits it.
	HasPendingProposal() bool
	FinishProposal(ctx context.Context) error
	// ChangeTopology applies f to the newest topology and commits the result.
	ChangeTopology(ctx context.Context, f topology.Edit) (*topology.Topology, error)
}

// Nodes queries the cluster's members, including this node. Calls return when ctx ends.
type Nodes interface {
	// IsReachable reports whether a node responds.
	IsReachable(id kv.NodeID) bool
	// InServiceFunc returns a predicate for the nodes that are serving, are not slow and follow the topology, as
	// this node sees them.
	InServiceFunc(top *topology.Topology) func(kv.NodeID) bool
	// FetchLoads returns the loads of all nodes in topology order. It takes at most a second.
	FetchLoads(ctx context.Context, top *topology.Topology) []topology.NodeLoad
	// FetchTransferProgress returns a node's progress, or nil if the node is not at epoch e.
	FetchTransferProgress(ctx context.Context, id kv.NodeID, e kv.Epoch) *TransferProgress
	// IsStillDraining reports whether a drained node has records to hand off, has clients, or has
	// not reached epoch e. If timedOut is set, only a possible handoff matters.
	IsStillDraining(ctx context.Context, id kv.NodeID, e kv.Epoch, timedOut bool) bool
}

// Config configures a Controller. All fields but Peers and Retries are required.
type Config struct {
	Self     kv.NodeID
	Managers Managers
	Nodes    Nodes
	// Peers identifies the slow nodes that count as down (nodestate.View.CanSkip). It may be nil.
	Peers nodestate.Source
	// DrainTimeout limits how long the clients of a drained node delay its removal.
	DrainTimeout time.Duration
	// MinAutoReplace is the minimum time that a node is unreachable before it is auto-replaced. It
	// overrides a shorter delay in a stored topology.
	MinAutoReplace time.Duration
	Now            func() int64 // Unix time in milliseconds
	Log            *slog.Logger
	// Retries receives the results of background work. It may be nil.
	Retries *retries.Tracker
	// OnPoll is called on every poll. OnForecasts is called only on the leader, with the actions
	// that it will take automatically.
	OnPoll      func(top *topology.Topology)
	OnForecasts func([]api.Forecast)
}
