package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/replication/repair"
)

// This file implements 'unkai repair'. It starts an anti-entropy repair with one ID on every node. Each
// node then compares the buckets that it leads (package repair), and keeps a report in memory. The progress
// of the repair is the merge of those reports.

// repairMessage is the request and response of the repair RPC. A request starts a repair or polls
// its progress. The response carries the node's report, if it has one.
type repairMessage struct {
	ID      uint64         `json:"id"`
	Start   bool           `json:"begin,omitempty"`
	Buckets []kv.Bucket    `json:"buckets,omitempty"` // empty means all
	Report  *repair.Report `json:"account,omitempty"`
}

func (o *Operator) handleRepair(_ kv.NodeID, msg repairMessage) (*repairMessage, error) {
	r := o.cfg.Repairer()
	if r == nil {
		return &repairMessage{ID: msg.ID}, nil
	}
	if msg.Start {
		if err := r.StartRepair(msg.ID, msg.Buckets); err != nil {
			return nil, fmt.Errorf("repair: %w", err)
		}
	}
	resp := &repairMessage{ID: msg.ID}
	if report, ok := r.Report(msg.ID); ok {
		resp.Report = &report
	}
	return resp, nil
}

// StartRepair implements api.Operator.
func (o *Operator) StartRepair(ctx context.Context, req api.RepairRequest) (api.RepairReport, error) {
	top := o.cfg.Managers.Topology()
	if top == nil {
		return api.RepairReport{}, ErrNoTopology
	}
	msg := repairMessage{Start: true}
	if req.Bucket != nil {
		if *req.Bucket < 0 || *req.Bucket >= top.Buckets {
			return api.RepairReport{}, fmt.Errorf("%w: the bucket must be from 0 to %d",
				api.ErrBadRequest, top.Buckets-1)
		}
		msg.Buckets = []kv.Bucket{kv.Bucket(*req.Bucket)}
	}
	msg.ID = o.cfg.NewRepairID() | 1 // ID 0 is reserved for the latest repair
	local := o.cfg.Repairer()
	if local == nil {
		return api.RepairReport{}, fmt.Errorf("%w: this node is not serving", api.ErrConflict)
	}
	if err := local.StartRepair(msg.ID, msg.Buckets); err != nil { // a rejection by this node fails the whole repair
		return api.RepairReport{}, fmt.Errorf("%w: %w", api.ErrConflict, err)
	}
	return o.collectRepairReports(ctx, &top.View, msg)
}

// RepairProgress implements api.Operator.
func (o *Operator) RepairProgress(ctx context.Context, id string) (api.RepairReport, error) {
	top := o.cfg.Managers.Topology()
	if top == nil {
		return api.RepairReport{}, ErrNoTopology
	}
	var msg repairMessage
	if id != "" {
		var err error
		if msg.ID, err = strconv.ParseUint(id, 16, 64); err != nil || msg.ID == 0 {
			return api.RepairReport{}, fmt.Errorf("%w: invalid repair ID %q", api.ErrBadRequest, id)
		}
	} else if r := o.cfg.Repairer(); r != nil {
		if report, ok := r.Report(0); ok {
			msg.ID = report.ID
		}
	}
	if msg.ID == 0 {
		return api.RepairReport{Unrepaired: []api.UnrepairedBuckets{}, Unresponsive: []api.UnresponsiveNode{}}, nil
	}
	return o.collectRepairReports(ctx, &top.View, msg)
}

// repairTimeout limits the wait for one node's report. The repair itself runs in the background.
// A node that misses the timeout is listed as unresponsive.
const repairTimeout = time.Second

// repairResult is one node's response. Report is nil if the node does not know the repair.
type repairResult struct {
	*repair.Report
	err error
}

func (o *Operator) collectRepairReports(
	ctx context.Context, top *topology.View, msg repairMessage,
) (api.RepairReport, error) {
	return o.describeRepair(top, msg.ID, peer.FanOut(ctx, top.NodeIDs(), repairTimeout, func(ctx context.Context, id kv.NodeID) repairResult {
		req := msg
		if id == o.cfg.Self {
			req.Start = false // StartRepair has started it here
		} else if !o.cfg.Nodes.IsReachable(id) {
			return repairResult{err: errors.New("the node is unreachable")}
		}
		resp, err := repairMethod.Call(ctx, o.cfg.RPC, id, req)
		if err != nil {
			return repairResult{err: err}
		}
		return repairResult{Report: resp.Report}
	}))
}

// describeRepair merges the reports of all nodes, which are in topology order.
func (o *Operator) describeRepair(top *topology.View, id uint64, results []repairResult) (api.RepairReport, error) {
	out := api.RepairReport{
		ID:           fmt.Sprintf("%016x", id),
		Unrepaired:   []api.UnrepairedBuckets{},
		Unresponsive: []api.UnresponsiveNode{},
	}
	var earliest *repair.Report
	var differed topology.BucketSet
	for i, m := range top.Nodes {
		result := results[i]
		if result.Report == nil {
			s := api.UnresponsiveNode{
				Node:   m.ID.String(),
				Alive:  o.cfg.Nodes.IsReachable(m.ID),
				Reason: "the node has no record of this repair: it restarted or is not serving",
			}
			if result.err != nil {
				s.Reason = result.err.Error()
			}
			// A node that has no record of the repair will never finish it, so it is reported as
			// not alive.
			s.Alive = s.Alive && result.err != nil
			out.Unresponsive = append(out.Unresponsive, s)
			continue
		}
		if earliest == nil || result.StartedAt < earliest.StartedAt {
			earliest = result.Report
		}
		out.Running = out.Running || result.Running
		out.RecordsSent += result.Sent
		out.Rounds += result.Rounds
		out.Failed += result.Failed
		out.Bytes += result.Bytes
		for b := range kv.Bucket(top.Buckets) {
			if result.Differed.Has(b) {
				differed.Add(b)
			}
		}
	}
	if earliest == nil {
		return out, fmt.Errorf("%w: no reachable node has a record of repair %s", api.ErrBadRequest, out.ID)
	}
	out.StartedAt, out.Differed = earliest.StartedAt, differed.Len()
	buckets := earliest.Buckets
	if buckets == nil {
		for b := range kv.Bucket(top.Buckets) {
			buckets = append(buckets, b)
		}
	}
	out.Buckets = len(buckets)
	for _, b := range buckets {
		o.addBucketOutcome(top, b, results, &out)
	}
	for _, u := range out.Unrepaired {
		out.Compared += u.Buckets // these buckets are finished, though unrepaired
	}
	out.Compared += out.Equal
	if out.Buckets > 0 {
		out.Progress = float64(out.Compared) / float64(out.Buckets)
	}
	if out.Running && out.Compared > 0 {
		out.SecondsLeft = max(0, float64(o.cfg.Now()-out.StartedAt)/1000*(1-out.Progress)/out.Progress)
	}
	return out, nil
}

// addBucketOutcome counts bucket b in out as equal or unrepaired, unless it is still pending.
// It also counts an equal bucket as busy if clients wrote to it during every comparison.
func (o *Operator) addBucketOutcome(top *topology.View, b kv.Bucket, results []repairResult, out *api.RepairReport) {
	isCorruptThere := func(r repairResult) bool { return r.Report != nil && r.Corrupt.Has(b) }
	if i := slices.IndexFunc(results, isCorruptThere); i >= 0 {
		if !results[i].Running {
			addUnrepaired(out, b, fmt.Sprintf(
				"node %v has corrupt records that could not be restored; run 'unkai status'",
				top.Nodes[i].ID))
		}
		return
	}
	reason := ""
	for _, result := range results {
		switch {
		case result.Report == nil:
		case result.Equal.Has(b):
			out.Equal++
			if result.Busy.Has(b) {
				out.Busy++
			}
			return
		default:
			hasBucket := func(u repair.UnrepairedBuckets) bool { return u.Buckets.Has(b) }
			if at := slices.IndexFunc(result.Unrepaired, hasBucket); at >= 0 {
				reason = result.Unrepaired[at].Reason
			}
		}
	}
	if reason == "" {
		if out.Running {
			return
		}
		reason = "not compared: the responsible node was unreachable or restarted during the repair"
		if !slices.ContainsFunc(top.Route(b).Members, o.cfg.Nodes.IsReachable) {
			reason = "no replica is reachable"
		}
	}
	addUnrepaired(out, b, reason)
}

func addUnrepaired(out *api.RepairReport, b kv.Bucket, reason string) {
	at := slices.IndexFunc(out.Unrepaired, func(u api.UnrepairedBuckets) bool { return u.Reason == reason })
	if at < 0 {
		at = len(out.Unrepaired)
		out.Unrepaired = append(out.Unrepaired, api.UnrepairedBuckets{Reason: reason})
	}
	u := &out.Unrepaired[at]
	u.Buckets++
	if len(u.Examples) < maxExampleBuckets {
		u.Examples = append(u.Examples, int(b))
	}
}

// maxExampleBuckets limits the bucket numbers that a report lists for each reason.
// A node that is down can give the same reason to thousands of buckets.
const maxExampleBuckets = 8
