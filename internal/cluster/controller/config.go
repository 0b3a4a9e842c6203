package controller

import (
	"context"
	"log/slog"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/core/topology"
)

// Managers decide the topology.
type Managers interface {
	// Topology is the newest that this node knows.
	Topology() *topology.Topology
	// HasPendingProposal reports whether one was proposed and not decided yet; then Finish has it
	// decided.
	HasPendingProposal() bool
	FinishProposal(ctx context.Context) error
	// ChangeTopology has what f makes of the newest topology decided.
	ChangeTopology(ctx context.Context, f func(*topology.Topology) (topology.Topology, error)) (*topology.Topology, error)
}

// Nodes are the members of the cluster, this node too. None is waited for any longer than
// the context says.
type Nodes interface {
	// IsReachable reports whether a node answers.
	IsReachable(id unkai.NodeID) bool
	// InServiceFunc tells which nodes do, as far as this one knows, by a topology; this one too.
	InServiceFunc(top *topology.Topology) func(unkai.NodeID) bool
	// FetchLoads asks all how they are, for a second at most, and answers in the order of the
	// topology.
	FetchLoads(ctx context.Context, top *topology.Topology) []topology.NodeLoad
	// FetchTransferProgress asks a node that has come to an epoch what it has settled; nil from one that
	// has not come there, or is at another by now.
	FetchTransferProgress(ctx context.Context, id unkai.NodeID, e unkai.Epoch) *TransferProgress
	// IsStillDraining reports whether a drained node has changes that its replicas do not, or clients, or
	// has not come to an epoch; late: only the first counts.
	IsStillDraining(ctx context.Context, id unkai.NodeID, e unkai.Epoch, late bool) bool
}

// Config is what a steward needs. All of it is wanted.
type Config struct {
	Self     unkai.NodeID
	Managers Managers
	Nodes    Nodes
	// DrainTimeout is how long a drained node goes on answering its clients before it is
	// removed.
	DrainTimeout time.Duration
	// MinAutoReplace is the shortest time of silence after which a node is replaced by itself. A
	// cluster that was told a shorter one, by a version that allowed it, gets this one.
	MinAutoReplace time.Duration
	Now            func() int64 // milliseconds since 1970
	Log            *slog.Logger
	// OnPoll hears of each look at the topology. Forecasts hears what this steward will do by
	// itself, if it is the one that works.
	OnPoll      func(top *topology.Topology)
	OnForecasts func([]api.Forecast)
}
