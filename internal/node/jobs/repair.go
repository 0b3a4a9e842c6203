package jobs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/node/repair"
	"unkai/internal/peer"
)

// repairQuestion asks a node to compare buckets now, or how far it is with that. The answer
// has its report, if it remembers one.
type repairQuestion struct {
	ID      uint64         `json:"id"`
	Begin   bool           `json:"begin,omitempty"`
	Buckets []unkai.Bucket `json:"buckets,omitempty"` // none: all
	Report  *repair.Report `json:"account,omitempty"`
}

// OnRepair answers another node's question "repair".
func (o *Operator) OnRepair(_ unkai.NodeID, question json.RawMessage) (any, error) {
	var q repairQuestion
	if err := json.Unmarshal(question, &q); err != nil {
		return nil, fmt.Errorf("invalid request: %w", err)
	}
	return o.answerRepair(&q)
}

func (o *Operator) answerRepair(q *repairQuestion) (*repairQuestion, error) {
	r := o.cfg.Repairer()
	if r == nil {
		return &repairQuestion{ID: q.ID}, nil
	}
	if q.Begin {
		if err := r.Request(q.ID, q.Buckets); err != nil {
			return nil, fmt.Errorf("repair: %w", err)
		}
	}
	a := &repairQuestion{ID: q.ID}
	if report, ok := r.Report(q.ID); ok {
		a.Report = &report
	}
	return a, nil
}

// Repair implements api.Operator.
func (o *Operator) Repair(ctx context.Context, w api.RepairWish) (api.RepairRun, error) {
	top := o.cfg.Managers.Topology()
	if top == nil {
		return api.RepairRun{}, ErrNoTopology
	}
	q := repairQuestion{Begin: true}
	if w.Bucket != nil {
		if *w.Bucket < 0 || *w.Bucket >= top.Buckets {
			return api.RepairRun{}, fmt.Errorf("%w: the bucket must be from 0 to %d", api.ErrBadRequest, top.Buckets-1)
		}
		q.Buckets = []unkai.Bucket{unkai.Bucket(*w.Bucket)}
	}
	var err error
	if q.ID, err = o.cfg.Random(); err != nil {
		return api.RepairRun{}, fmt.Errorf("generate a repair ID: %w", err)
	}
	q.ID |= 1 // 0 means the last one
	own := o.cfg.Repairer()
	if own == nil {
		return api.RepairRun{}, fmt.Errorf("%w: this node is not serving", api.ErrConflict)
	}
	if err := own.Request(q.ID, q.Buckets); err != nil { // who takes no more stands for all
		return api.RepairRun{}, fmt.Errorf("%w: %w", api.ErrConflict, err)
	}
	return o.askRepair(ctx, top, q)
}

// Repaired implements api.Operator.
func (o *Operator) Repaired(ctx context.Context, id string) (api.RepairRun, error) {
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
		return api.RepairRun{Unequal: []api.Unequal{}, Silent: []api.Silent{}}, nil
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
	return o.describeRepair(top, q.ID, peer.Each(ctx, top.IDs(), repairLimit, func(ctx context.Context, id unkai.NodeID) repairAnswer {
		a := &repairQuestion{}
		var err error
		switch {
		case id == o.cfg.Self:
			a, err = o.answerRepair(&repairQuestion{ID: q.ID})
		case !o.cfg.Nodes.Reachable(id):
			err = errors.New("the node is unreachable")
		default:
			err = o.cfg.Nodes.Ask(ctx, id, "repair", &q, a)
		}
		if err != nil {
			return repairAnswer{err: err}
		}
		return repairAnswer{Report: a.Report}
	}))
}

// describeRepair puts the reports of all nodes together.
func (o *Operator) describeRepair(top *topology.Topology, id uint64, answers []repairAnswer) (api.RepairRun, error) {
	out := api.RepairRun{ID: fmt.Sprintf("%016x", id), Unequal: []api.Unequal{}, Silent: []api.Silent{}}
	var about *repair.Report
	var differed, busy repair.Set
	for i, m := range top.Nodes {
		a := answers[i]
		if a.Report == nil {
			s := api.Silent{Node: m.ID.String(), Alive: o.cfg.Nodes.Reachable(m.ID), Why: "the node has no record of this repair: it restarted or is not serving"}
			if a.err != nil {
				s.Why = a.err.Error()
			}
			// Who remembers nothing will not go on, either.
			s.Alive = s.Alive && a.err != nil
			out.Silent = append(out.Silent, s)
			continue
		}
		if about == nil || a.Begun < about.Begun {
			about = a.Report
		}
		out.Running = out.Running || a.Running
		out.Brought, out.Settled, out.Failed, out.Bytes = out.Brought+a.Sent, out.Settled+a.Rounds, out.Failed+a.Failed, out.Bytes+a.Bytes
		for b := range unkai.Bucket(top.Buckets) {
			if a.Differed.Has(b) {
				differed.Add(b)
			}
		}
	}
	if about == nil {
		return out, fmt.Errorf("%w: no reachable node has a record of repair %s", api.ErrBadRequest, out.ID)
	}
	out.Begun, out.Differed = about.Begun, differed.Len()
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
	for _, u := range out.Unequal {
		out.Compared += u.Buckets // there is nothing more to be done about them
	}
	if out.Compared += out.Equal; out.Buckets > 0 {
		out.Progress = float64(out.Compared) / float64(out.Buckets)
	}
	if out.Running && out.Compared > 0 {
		out.Left = max(0, float64(o.cfg.Now()-out.Begun)/1000*(1-out.Progress)/out.Progress)
	}
	return out, nil
}

// describeBucket says what has become of one bucket.
func (o *Operator) describeBucket(top *topology.Topology, b unkai.Bucket, answers []repairAnswer, out *api.RepairRun, busy *repair.Set) {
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
			if at := slices.IndexFunc(a.Unequal, func(u repair.Unequal) bool { return u.Buckets.Has(b) }); at >= 0 {
				why = a.Unequal[at].Why
			}
		}
	}
	if why == "" {
		if out.Running {
			return
		}
		why = "not compared: the responsible node was unreachable or restarted during the repair"
		if !slices.ContainsFunc(top.Route(b).Members, o.cfg.Nodes.Reachable) {
			why = "no replica is reachable"
		}
	}
	at := slices.IndexFunc(out.Unequal, func(u api.Unequal) bool { return u.Why == why })
	if at < 0 {
		at = len(out.Unequal)
		out.Unequal = append(out.Unequal, api.Unequal{Why: why})
	}
	u := &out.Unequal[at]
	if u.Buckets++; len(u.Some) < someBuckets {
		u.Some = append(u.Some, int(b))
	}
}

// someBuckets is how many buckets are named of those that could not be compared.
const someBuckets = 8
