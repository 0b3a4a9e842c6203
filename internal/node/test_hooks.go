package node

import (
	"context"
	"errors"
	"io"

	"unkai/internal/api"
	"unkai/internal/backup"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/throttle"
)

// This file holds what the tests and benchmarks in internal/test/integration cannot reach through
// a node's ports or its Config. The product calls none of these methods.

// Status returns the node's status, including the fields that only the metrics expose.
func (n *Node) Status() api.Status { return n.current.Load().status.Status() }

// ChangeTopology commits the result of change as the cluster's next topology.
func (n *Node) ChangeTopology(ctx context.Context, change topology.Edit) error {
	_, err := n.current.Load().members.ChangeTopology(ctx, change)
	return err
}

// WriteBackupPart serves a request as POST /v1/backup does. The simulator has no HTTP.
func (n *Node) WriteBackupPart(ctx context.Context, q *backup.Request, w io.Writer) error {
	source := n.current.Load().keys.backupSource()
	if source == nil {
		return errors.New("the node is not ready")
	}
	return source.WritePart(ctx, q, w)
}

// Throttle returns the throttle of background copies. The node's store must be open.
func (n *Node) Throttle() *throttle.Pacer { return n.current.Load().keys.components.Load().Throttle }

// DisableThrottle lets background copies run at full speed. The node's store must be open, and no
// copy may have started.
func (n *Node) DisableThrottle() { n.current.Load().keys.components.Load().Repairer.Throttle = nil }

// TreeInfo returns the state of the local Merkle tree of a bucket. The node's store must be open.
func (n *Node) TreeInfo(b kv.Bucket) replica.TreeInfo {
	return n.current.Load().keys.components.Load().Replica.Trees.TreeInfo(b)
}

// PeerBytes returns the bytes sent and received on the node's outgoing peer connections. Unlike
// Status, it includes connections to former members, and works after the node has stopped.
func (n *Node) PeerBytes() (sum int64) {
	for _, c := range n.current.Load().port.ConnStats() {
		sum += c.BytesOut + c.BytesIn
	}
	return sum
}
