package jobs

import (
	"context"
	"log/slog"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/peer/rpc"
	"unkai/internal/query/indexes"
	"unkai/internal/query/nsstats"
	"unkai/internal/replication/repair"
)

// Managers decide the topology.
type Managers interface {
	// Topology is the newest that this node knows; nil before there is one.
	Topology() *topology.Topology
	// LatestTopology is the newest that this node and the managers know.
	LatestTopology(ctx context.Context) *topology.Topology
	// ChangeTopology has what f makes of the newest topology decided.
	ChangeTopology(ctx context.Context, f func(*topology.Topology) (topology.Topology, error)) (*topology.Topology, error)
}

// Nodes are the members of the cluster, this node too.
type Nodes interface {
	// IsReachable reports whether a node answers.
	IsReachable(id unkai.NodeID) bool
	// PeerAddr is where a node was seen last; "": nobody knows.
	PeerAddr(id unkai.NodeID) string
	// IsFull reports whether a node's store refuses growth, Clients how many it has: as far
	// as it has told.
	IsFull(id unkai.NodeID) bool
	ClientCount(id unkai.NodeID) int64
}

// Upgrades are to a new release, of the whole cluster; see api.Operator.
type Upgrades interface {
	UpgradeStatus(ctx context.Context) (api.UpgradeStatus, error)
	FinishUpgrade(ctx context.Context, f api.FinishUpgradeRequest) (api.UpgradeStatus, error)
}

// Config is what an Operator needs. All of it is wanted.
type Config struct {
	Self     unkai.NodeID
	Managers Managers
	Nodes    Nodes
	Upgrades Upgrades
	RPC      *rpc.Endpoint
	// FetchLoads returns the loads of all nodes in topology order. It takes at most a second.
	FetchLoads func(ctx context.Context, top *topology.Topology) []topology.NodeLoad
	// Repairer is this node's; nil while it does not compare replicas.
	Repairer func() *repair.Repairer
	// KeyCounter counts this node's keys; nil while they are not open.
	KeyCounter func() *nsstats.Counter
	// Indexes are those of this node; nil while they are not open.
	Indexes func() *indexes.Maintainer
	// NewRepairID is what the ids of repairs are made of.
	NewRepairID func() (uint64, error)
	// DrainTimeout is how long a drained node goes on answering its clients before it is
	// removed.
	DrainTimeout time.Duration
	// MinAutoReplace is the shortest time of silence after which a node is replaced by itself.
	MinAutoReplace time.Duration
	Now            func() int64 // milliseconds since 1970
	Log            *slog.Logger
}
