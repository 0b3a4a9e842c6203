package node

import (
	"context"
	"errors"
	"fmt"

	"unkai/internal/cluster/controller"
	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
	"unkai/internal/datapath/eventual"
	"unkai/internal/datapath/limits"
	"unkai/internal/health/verdict"
	"unkai/internal/replication/repair"
	"unkai/internal/replication/throttle"
	"unkai/internal/server/listen"
)

var errNotOpen = errors.New("this node is starting")

// registerHandlers serves the methods of components that open after the network has started. Other nodes
// call these methods. Each handler looks up its component, which does not exist until the store is open.
func (n *instance) registerHandlers() {
	n.hintLoss.RegisterHandler(n.rpc)
	controller.ReportMethod.Handle(n.rpc, n.handleReport)
	controller.ProgressMethod.Handle(n.rpc, n.keys.handleProgress)
	throttle.ReportMethod.Handle(n.rpc, func(kv.NodeID, throttle.Report) (*throttle.Report, error) {
		if p := n.keys.components.Load(); p != nil {
			return p.Throttle.Report(), nil
		}
		return &throttle.Report{}, nil
	})
	limits.AccessMethod.Handle(n.rpc, func(_ kv.NodeID, tags []byte) ([]byte, error) {
		if p := n.keys.components.Load(); p != nil {
			return p.Limiter.ReportAccesses(tags), nil
		}
		return nil, errNotOpen
	})
	repair.PairDigestMethod.Handle(n.rpc, func(from kv.NodeID, digest uint64) (bool, error) {
		if r := n.keys.repairer(); r != nil {
			return r.HandlePairDigest(from, digest), nil
		}
		return false, errNotOpen
	})
	eventual.DeleteMethod.HandleBlocking(n.rpc, maxDeleteRequests, n.keys.handleDeleteEverywhere)
	eventual.PromiseMethod.Handle(n.rpc, func(_ kv.NodeID, req *eventual.WatermarkRequest) (eventual.PromiseResponse, error) {
		if p := n.keys.components.Load(); p != nil {
			return p.Eventual.HandlePromise(context.Background(), req) // Has its own timeout
		}
		return eventual.PromiseResponse{}, errNotOpen
	})
	eventual.WatermarkMethod.Handle(n.rpc, func(_ kv.NodeID, req *eventual.WatermarkRequest) (bool, error) {
		if p := n.keys.components.Load(); p != nil {
			return true, p.Eventual.HandleWatermark(req)
		}
		return false, errNotOpen
	})
}

// handleReport describes this node to another one, which uses the report to list nodes, plan jobs and
// check for writes that await their handoff. A node that does not serve omits the store's figures.
func (n *instance) handleReport(kv.NodeID, controller.NodeReport) (*controller.NodeReport, error) {
	r := &controller.NodeReport{
		State:  n.process.Phase(),
		Listen: listen.FormatAddr(n.servers.Memcached),
		HTTP:   listen.FormatAddr(n.servers.HTTP),
	}
	r.ClientAddresses = n.servers.clientAddresses()
	r.Store, r.Sync = n.cfg.Store, n.cfg.syncPolicy()
	if top := n.members.Topology(); top != nil {
		r.Epoch = uint32(n.members.Epoch())
		for _, m := range top.Nodes {
			if !n.members.IsReachable(m.ID) {
				r.Unreachable = append(r.Unreachable, m.ID)
			}
		}
	}
	// Read the topology again: it must be at least as new as the reported epoch.
	// The leader trusts HandoffPending for that epoch when it removes a leaving node. An older topology could
	// omit buckets that this node must still drop.
	p, top := n.keys.servingComponents(), n.members.Topology()
	if p == nil {
		r.NoStore = n.cfg.Store == StoreDisk && n.storeStatus().Condition == disaster.Empty
		r.HandoffPending = top != nil && top.MayHaveEventualRecords() // Unknown until the store is open
		return r, nil
	}
	if _, isMember := top.Node(n.id); isMember && top.MayHaveEventualRecords() {
		r.HandoffPending = p.Eventual.HasUnsentWrites()
	}
	s := p.Engine.Stats()
	r.Items = s.Items
	r.Bytes = s.Bytes
	r.Used = s.UsedBytes
	r.Limit = s.LimitBytes
	r.Full = s.Full
	r.Clients = p.Frontend.OpenConnections()
	r.RedisProblems = p.Frontend.ListRedisProblems()
	notServing := n.members.CheckServing()
	switch split := n.members.SplitDetector.FindSplit(); {
	case notServing != nil:
		r.State = notServing.Error()
	case split != nil:
		r.State = split.Text()
	default:
		r.State = verdict.DescribeBallotUsage(p.Coordinator.BallotsUsed())
	}
	return r, nil
}

// handleProgress tells the leader which buckets this node has copied and dropped for the running job.
func (k *keyService) handleProgress(
	_ kv.NodeID, req controller.TransferProgress,
) (*controller.TransferProgress, error) {
	top, p := k.cluster.members.Topology(), k.components.Load()
	if top == nil || p == nil || top.Epoch < req.Epoch {
		return nil, fmt.Errorf("this node has not reached epoch %d yet", req.Epoch)
	}
	// A bucket's new replicas lack the holds from before they were added. The leader must not switch to them while
	// such a hold lasts, so this node reports no progress until then.
	if k.cluster.holdTable.HasOlderHolds(&top.View) {
		return nil, errors.New("a pipeline that began before the last change of replicas is still running")
	}
	resp := &controller.TransferProgress{
		Epoch:      top.Epoch,
		Dropped:    p.Migrator.DroppedBuckets(),
		HasClients: p.Throttle.HasClients(),
	}
	resp.Copied, resp.Bytes = p.Migrator.TransferredBuckets()
	return resp, nil
}
