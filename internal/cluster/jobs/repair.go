package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/replication/repair"
)

// repairQuestion asks a node to compare buckets now, or how far it is with that. The answer
// has its report, if it remembers one.
type repairQuestion struct {
	ID      uint64         `json:"id"`
	Start   bool           `json:"begin,omitempty"`
	Buckets []unkai.Bucket `json:"buckets,omitempty"` // none: all
	Report  *repair.Report `json:"account,omitempty"`
}

func (o *Operator) handleRepair(_ unkai.NodeID, q repairQuestion) (*repairQuestion, error) {
	r := o.cfg.Repairer()
	if r == nil {
		return &repairQuestion{ID: q.ID}, nil
	}
	if q.Start {
		if err := r.StartRepair(q.ID, q.Buckets); err != nil {
			return nil, fmt.Errorf("repair: %w", err)
		}
	}
	a := &repairQuestion{ID: q.ID}
	if report, ok := r.Report(q.ID); ok {
		a.Report = &report
	}
	return a, nil
}

// StartRepair implements api.Operator.
func (o *Operator) StartRepair(ctx context.Context, w api.RepairRequest) (api.RepairRun, error) {
	top := o.cfg.Managers.Topology()
	if top == nil {
		return api.RepairRun{}, ErrNoTopology
	}
	q := repairQuestion{Start: true}
	if w.Bucket != nil {
		if *w.Bucket < 0 || *w.Bucket >= top.Buckets {
			return api.RepairRun{}, fmt.Errorf("%w: the bucket must be from 0 to %d", api.ErrBadRequest, top.Buckets-1)
		}
		q.Buckets = []unkai.Bucket{unkai.Bucket(*w.Bucket)}
	}
	var err error
	if q.ID, err = o.cfg.NewRepairID(); err != nil {
		return api.RepairRun{}, fmt.Errorf("generate a repair ID: %w", err)
	}
	q.ID |= 1 // 0 means the last one
	own := o.cfg.Repairer()
	if own == nil {
		return api.RepairRun{}, fmt.Errorf("%w: this node is not serving", api.ErrConflict)
	}
	if err := own.StartRepair(q.ID, q.Buckets); err != nil { // who takes no more stands for all
		return api.RepairRun{}, fmt.Errorf("%w: %w", api.ErrConflict, err)
	}
	return o.askRepair(ctx, top, q)
}

// RepairProgress implements api.Operator.
func (o *Operator) RepairProgress(ctx context.Context, id string) (api.RepairRun, error) {
	top := o.cfg.Managers.Topology()
	if top == nil {
		return api.RepairRun{}, ErrNoTopology
	}
	var q repairQuestion
	if id != "" {
		var err error
		if q.ID, err = strconv.ParseUint(id, 16, 64); err != nil || q.ID == 0 {
			return api.RepairRun{}, fmt.Errorf("%w: invalid repair ID %q", api.ErrBadRequest, id)
		}
	} else if r := o.cfg.Repairer(); r != nil {
		if a, ok := r.Report(0); ok {
			q.ID = a.ID
		}
	}
	if q.ID == 0 {
		return api.RepairRun{Unrepaired: []api.UnrepairedBuckets{}, Unresponsive: []api.UnresponsiveNode{}}, nil
	}
	return o.askRepair(ctx, top, q)
}

// repairLimit is how long other nodes are waited for.
const repairLimit = time.Second

// repairAnswer is what a node says of a repair: nothing, if it knows nothing of it.
type repairAnswer struct {
	*repair.Report
	err error
}

// askRepair asks all nodes, this one too, about a repair.
func (o *Operator) askRepair(ctx context.Context, top *topology.Topology, q repairQuestion) (api.RepairRun, error) {
	return o.describeRepair(top, q.ID, peer.FanOut(ctx, top.NodeIDs(), repairLimit, func(ctx context.Context, id unkai.NodeID) repairAnswer {
		req := q
		if id == o.cfg.Self {
			req.Start = false // StartRepair has started it here
		} else if !o.cfg.Nodes.IsReachable(id) {
			return repairAnswer{err: errors.New("the node is unreachable")}
		}
		a, err := repairMethod.Call(ctx, o.cfg.RPC, id, req)
		if err != nil {
			return repairAnswer{err: err}
		}
		return repairAnswer{Report: a.Report}
	}))
}

// describeRepair puts the reports of all nodes together.
func (o *Operator) describeRepair(top *topology.Topology, id uint64, answers []repairAnswer) (api.RepairRun, error) {
	out := api.RepairRun{ID: fmt.Sprintf("%016x", id), Unrepaired: []api.UnrepairedBuckets{}, Unresponsive: []api.UnresponsiveNode{}}
	var about *repair.Report
	var differed, busy repair.BucketSet
	for i, m := range top.Nodes {
		a := answers[i]
		if a.Report == nil {
			s := api.UnresponsiveNode{Node: m.ID.String(), Alive: o.cfg.Nodes.IsReachable(m.ID), Reason: "the node has no record of this repair: it restarted or is not serving"}
			if a.err != nil {
				s.Reason = a.err.Error()
			}
			// Who remembers nothing will not go on, either.
			s.Alive = s.Alive && a.err != nil
			out.Unresponsive = append(out.Unresponsive, s)
			continue
		}
		if about == nil || a.StartedAt < about.StartedAt {
			about = a.Report
		}
		out.Running = out.Running || a.Running
		out.RecordsSent, out.Rounds, out.Failed, out.Bytes = out.RecordsSent+a.Sent, out.Rounds+a.Rounds, out.Failed+a.Failed, out.Bytes+a.Bytes
		for b := range unkai.Bucket(top.Buckets) {
			if a.Differed.Has(b) {
				differed.Add(b)
			}
		}
	}
	if about == nil {
		return out, fmt.Errorf("%w: no reachable node has a record of repair %s", api.ErrBadRequest, out.ID)
	}
	out.StartedAt, out.Differed = about.StartedAt, differed.Len()
	buckets := about.Buckets
	if buckets == nil {
		for b := range unkai.Bucket(top.Buckets) {
			buckets = append(buckets, b)
		}
	}
	out.Buckets = len(buckets)
	for _, b := range buckets {
		o.describeBucket(top, b, answers, &out, &busy)
	}
	out.Busy = busy.Len()
	for _, u := range out.Unrepaired {
		out.Compared += u.Buckets // there is nothing more to be done about them
	}
	if out.Compared += out.Equal; out.Buckets > 0 {
		out.Progress = float64(out.Compared) / float64(out.Buckets)
	}
	if out.Running && out.Compared > 0 {
		out.SecondsLeft = max(0, float64(o.cfg.Now()-out.StartedAt)/1000*(1-out.Progress)/out.Progress)
	}
	return out, nil
}

// describeBucket says what has become of one bucket.
func (o *Operator) describeBucket(top *topology.Topology, b unkai.Bucket, answers []repairAnswer, out *api.RepairRun, busy *repair.BucketSet) {
	why := ""
	for _, a := range answers {
		switch {
		case a.Report == nil:
		case a.Equal.Has(b):
			out.Equal++
			if a.Busy.Has(b) {
				busy.Add(b)
			}
			return
		default:
			if at := slices.IndexFunc(a.Unrepaired, func(u repair.UnrepairedBuckets) bool { return u.Buckets.Has(b) }); at >= 0 {
				why = a.Unrepaired[at].Reason
			}
		}
	}
	if why == "" {
		if out.Running {
			return
		}
		why = "not compared: the responsible node was unreachable or restarted during the repair"
		if !slices.ContainsFunc(top.Route(b).Members, o.cfg.Nodes.IsReachable) {
			why = "no replica is reachable"
		}
	}
	at := slices.IndexFunc(out.Unrepaired, func(u api.UnrepairedBuckets) bool { return u.Reason == why })
	if at < 0 {
		at = len(out.Unrepaired)
		out.Unrepaired = append(out.Unrepaired, api.UnrepairedBuckets{Reason: why})
	}
	u := &out.Unrepaired[at]
	if u.Buckets++; len(u.Examples) < someBuckets {
		u.Examples = append(u.Examples, int(b))
	}
}

// someBuckets is how many buckets are named of those that could not be compared.
const someBuckets = 8
