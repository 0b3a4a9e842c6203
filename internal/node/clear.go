package node

import (
	"context"
	"errors"
	"fmt"

	"unkai/internal/cluster/controller"
	"unkai/internal/cluster/membership"
	"unkai/internal/query/bulkdelete"
	"unkai/internal/server/frontend"
)

func (n *instance) newDeleter() *bulkdelete.Deleter {
	return bulkdelete.New(bulkdelete.Config{
		Cluster:      n,
		Topology:     n.members.Topology,
		Flush:        n.commitPrefixFlush,
		IsReachable:  n.members.IsReachable,
		CheckHandoff: n.checkHandoff,
	})
}

// checkHandoff returns an error unless every node reports that it has delivered its hints.
func (n *instance) checkHandoff(ctx context.Context) error {
	ids := n.members.Topology().NodeIDs()
	for i, r := range controller.ReportMethod.CallAll(ctx, n.inbound.rpc, ids, nil, n.cfg.RequestTimeout, controller.NodeReport{}) {
		if r == nil || r.HandoffPending {
			return fmt.Errorf("node %v may still hold always-writable keys for other nodes; try again", ids[i])
		}
	}
	return nil
}

// servingDeleter returns nil unless the node is ready.
func (n *instance) servingDeleter() *bulkdelete.Deleter {
	if !n.isReady() {
		return nil
	}
	return n.components.Load().Deleter
}

func (n *instance) commitPrefixFlush(prefix []byte, at int64) error {
	if n.members.IsQuarantined() {
		return frontend.NotAppliedError{Err: membership.ErrQuarantined}
	}
	return n.members.FlushPrefix(prefix, at)
}

// flushForClient runs a client's flush_all.
func (n *instance) flushForClient(at int64) error {
	if n.cfg.FlushPrefix == "" {
		return n.Flush(at)
	}
	return markNotApplied(n.components.Load().Deleter.Flush([]byte(n.cfg.FlushPrefix), at))
}

// ClearPrefix removes keys as bulkdelete.Deleter.Clear does.
func (n *instance) ClearPrefix(ctx context.Context, prefix []byte, keep func(key []byte) bool) error {
	return markNotApplied(n.components.Load().Deleter.Clear(ctx, prefix, keep))
}

func markNotApplied(err error) error {
	if errors.Is(err, bulkdelete.ErrNotStarted) {
		return frontend.NotAppliedError{Err: err}
	}
	return err
}

// Deleter returns the interface that removes keys by prefix, or nil unless the node is ready.
func (n *Node) Deleter() *bulkdelete.Deleter { return n.current.Load().servingDeleter() }
