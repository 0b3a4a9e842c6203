package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"unkai/internal/cluster/controller"
	"unkai/internal/cluster/gatewaylink"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/eventual"
	"unkai/internal/peer"
	"unkai/internal/query/bulkdelete"
	"unkai/internal/server/frontend"
)

// This file connects the removal of many keys to the cluster: flush_all, the flush of a prefix, and the
// delete of a prefix. Package bulkdelete has the logic.
//
// The parameter at is the time of a flush in Unix milliseconds; 0 means now.

func (k *keyService) newDeleter() *bulkdelete.Deleter {
	return bulkdelete.New(bulkdelete.Config{
		Cluster:  k,
		Topology: k.cluster.members.View,
		Flush:    k.commitFlush,
	})
}

// SurveyNodes implements bulkdelete.Replicas.
// It asks every member whether it may hold writes that the replicas lack, and whether it knows the
// latest flush of a prefix.
// A delete needs this survey, because a hint may be the only copy of an always-writable key.
func (k *keyService) SurveyNodes(ctx context.Context) (bulkdelete.Survey, error) {
	top := k.cluster.members.Topology()
	s := bulkdelete.Survey{Nodes: len(top.Nodes)}
	for b := range top.Buckets {
		s.PlacementEpoch = max(s.PlacementEpoch, top.Route(kv.Bucket(b)).ChangedEpoch)
	}
	var flushEpoch kv.Epoch
	for _, f := range top.FlushedPrefixes {
		flushEpoch = max(flushEpoch, f.Epoch)
	}
	ids := top.NodeIDs()
	// CanSkip means that a node is slow, and that none of its buckets needs it. It is then treated as unreachable.
	isFast := func(id kv.NodeID) bool { return !k.cluster.health.Peers().CanSkip(id) }
	reports := controller.ReportMethod.CallAll(ctx, k.cluster.rpc, ids, isFast,
		k.cfg.RequestTimeout, controller.NodeReport{})
	for i, r := range reports {
		if r == nil {
			s.Unreachable = append(s.Unreachable, ids[i])
			continue
		}
		// A node with another placement may consider itself a replica of other buckets.
		epoch := kv.Epoch(r.Epoch)
		mayHaveOtherPlacement := epoch < s.PlacementEpoch || epoch > top.Epoch
		if r.HandoffPending || mayHaveOtherPlacement {
			s.HandoffPending = append(s.HandoffPending, ids[i])
		}
		s.IsOutdated = s.IsOutdated || epoch > top.Epoch
		if epoch < flushEpoch {
			s.MissedFlush = append(s.MissedFlush, ids[i])
		}
	}
	return s, ctx.Err()
}

// DeleteEverywhere implements bulkdelete.Replicas. It deletes always-writable keys on all their replicas, and not
// only on a quorum.
func (k *keyService) DeleteEverywhere(ctx context.Context, keys [][]byte) (int64, error) {
	return k.deleteThroughReplica(ctx, k.cluster.members.Topology(), keys, 0 /* position */)
}

// deleteThroughReplica passes each key to this node if it is a replica, and otherwise to the replica
// at a position in the key's replica list. A node that is starting or busy rejects the request, so it
// then tries the next position.
func (k *keyService) deleteThroughReplica(
	ctx context.Context, top *topology.Topology, keys [][]byte, position int,
) (deleted int64, err error) {
	byNode := map[kv.NodeID][][]byte{}
	for _, key := range keys {
		id := k.id
		replicas := top.Locate(&kv.Op{Key: key}).Route.CurrentReplicas()
		if !slices.Contains(replicas, id) {
			id = replicas[position%len(replicas)]
		}
		byNode[id] = append(byNode[id], key)
	}
	copies, _, _ := top.Quorum()
	for _, id := range slices.Sorted(maps.Keys(byNode)) {
		resp, err := eventual.DeleteMethod.Call(ctx, k.cluster.rpc, id, byNode[id])
		switch {
		case errors.As(err, new(*peer.RemoteError)) && position+1 < copies:
			resp.Deleted, err = k.deleteThroughReplica(ctx, top, byNode[id], position+1)
		case err != nil:
			err = fmt.Errorf("delete keys on node %v: %w; check that it is up", id, err)
		case resp.Error != "":
			err = fmt.Errorf("delete keys on all replicas: %s", resp.Error)
		}
		deleted += resp.Deleted
		if err != nil {
			return deleted, err
		}
	}
	return deleted, nil
}

// maxDeleteRequests limits the concurrent calls of handleDeleteEverywhere by other nodes.
// Each has a goroutine that waits for all replicas.
// The node rejects further calls.
const maxDeleteRequests = 64

func (k *keyService) handleDeleteEverywhere(_ kv.NodeID, keys [][]byte) (resp eventual.DeleteResponse, err error) {
	p := k.servingComponents()
	if p == nil || !k.cluster.members.MayServe() {
		return resp, errNotOpen
	}
	if resp.Deleted, err = p.Eventual.DeleteEverywhere(keys); err != nil {
		resp.Error = err.Error()
	}
	return resp, nil
}

// servingDeleter returns nil unless the node is ready.
func (k *keyService) servingDeleter() *bulkdelete.Deleter {
	if !k.isReady() {
		return nil
	}
	return k.components.Load().Deleter
}

// commitFlush flushes a scope. An immediate flush returns once no node can read an earlier write of a strong key.
// An unreachable node serves its old always-writable keys until it learns of the flush.
//
// A slow node first tries the others, because a flush writes to the disk of the node that commits it.
func (k *keyService) commitFlush(scope topology.FlushScope, at int64) error {
	members := k.cluster.members
	if err := members.CheckServing(); err != nil {
		return frontend.NotAppliedError{Err: err}
	}
	if view := k.cluster.health.Peers(); view.CanSkip(k.id) {
		others := slices.DeleteFunc(members.Topology().NodeIDs(), view.IsSlow)
		err := gatewaylink.Flusher{Network: members.Network(), Nodes: others}.Flush(scope, at)
		if !errors.Is(err, gatewaylink.ErrNotSent) {
			return err
		}
	}
	return members.Flusher.Flush(scope, at)
}

// flushForClient runs a client's flush.
func (k *keyService) flushForClient(ctx context.Context, req bulkdelete.FlushRequest) error {
	if err := k.cluster.members.CheckServing(); err != nil {
		return frontend.NotAppliedError{Err: err}
	}
	return k.components.Load().Deleter.Flush(ctx, req)
}

// Deleter returns the interface that removes keys by prefix, or nil unless the node is ready.
func (n *Node) Deleter() *bulkdelete.Deleter { return n.current.Load().keys.servingDeleter() }
