package jobs

import (
	"context"
	"log/slog"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer/rpc"
	"unkai/internal/query/indexes"
	"unkai/internal/query/nsstats"
	"unkai/internal/replication/repair"
)

// This file declares what an Operator needs from its node to serve administrative requests.

// Managers reads and changes the topology.
type Managers interface {
	// Topology returns the newest topology that this node knows, or nil if there is none yet.
	Topology() *topology.Topology
	// LatestTopology returns the newest topology that this node or the managers know.
	LatestTopology(ctx context.Context) *topology.Topology
	// ChangeTopology applies f to the newest topology and commits the result.
	ChangeTopology(ctx context.Context, f topology.Edit) (*topology.Topology, error)
}

// Nodes reports the state of the cluster's members, including this node.
type Nodes interface {
	// IsReachable reports whether a node responds.
	IsReachable(id kv.NodeID) bool
	// PeerAddr returns a node's last known address, or "".
	PeerAddr(id kv.NodeID) string
	// HostName returns a node's configured host name and peer port, or "".
	HostName(id kv.NodeID) string
	// IsFull reports whether a node last reported its store as full.
	IsFull(id kv.NodeID) bool
	// StoreFaults returns the reports of the nodes whose stores are not intact.
	StoreFaults() api.ClusterFaults
	// ClientCount returns the number of clients that a node last reported.
	ClientCount(id kv.NodeID) int64
}

// Upgrades manages rolling upgrades of the cluster. See api.Operator.
type Upgrades interface {
	UpgradeStatus(ctx context.Context) (api.UpgradeStatus, error)
	FinishUpgrade(ctx context.Context, f api.FinishUpgradeRequest) (api.UpgradeStatus, error)
}

// Config configures an Operator. All fields are required.
type Config struct {
	Self     kv.NodeID
	Managers Managers
	Nodes    Nodes
	Upgrades Upgrades
	RPC      *rpc.Endpoint
	// FetchLoads returns the loads of all nodes in topology order. It takes at most a second.
	FetchLoads func(ctx context.Context, top *topology.Topology) []topology.NodeLoad
	// Repairer returns this node's repairer, or nil while repair is not running.
	Repairer func() *repair.Repairer
	// KeyCounter returns this node's key counter, or nil while the store is not open.
	KeyCounter func() *nsstats.Counter
	// Indexes returns this node's index maintainer, or nil while the indexes are not open.
	Indexes func() *indexes.Maintainer
	// NewRepairID generates the ID of a repair run.
	NewRepairID func() uint64
	// CheckMayOpen returns an error if the settings of a node require authentication.
	CheckMayOpen func(ctx context.Context) error
	// ListGatewayHosts returns the hosts of the running gateways. ListHostsToKeep returns those that must be admitted
	// before the cluster requires authentication: all of them, or none if the peer port demands credentials.
	ListGatewayHosts, ListHostsToKeep func(ctx context.Context) []string
	// DrainTimeout limits how long the clients of a drained node delay its removal.
	DrainTimeout time.Duration
	// MinAutoReplace is the minimum time that a node is unreachable before it is auto-replaced.
	MinAutoReplace time.Duration
	Now            func() int64 // Unix time in milliseconds
	Log            *slog.Logger
}
