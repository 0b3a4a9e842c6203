// Package jobs is what operators may ask for: it plans changes, begins jobs, steers them,
// and says how far they are and what they wait for.
package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/core/topology"
)

// MaxAutoReplace is the longest silence after which a node may be replaced by itself.
const MaxAutoReplace = 365 * 24 * time.Hour

// changeLimit is how long it tries to have a change decided.
const changeLimit = 10 * time.Second

// ErrNoTopology says that there are no jobs where there is no cluster.
var ErrNoTopology = errors.New("this node is not a member of a cluster yet")

// Operator does what operators ask for. Any node's can be asked: the managers decide,
// wherever they are.
type Operator struct {
	Upgrades
	cfg      Config
	progress progress
}

// New makes one that has seen no job.
func New(cfg Config) *Operator { return &Operator{Upgrades: cfg.Upgrades, cfg: cfg} }

// change is what a wish means for the law.
func (o *Operator) change(top *topology.Topology, w api.JobRequest) (topology.Change, error) {
	c := topology.Change{Kind: topology.ChangeKind(w.Kind), Weight: w.Weight, Zone: w.Zone, Replicas: w.Replicas, GiveUpLost: w.GiveUpLost}
	if w.Weight < 0 || w.Weight > topology.MaxWeight {
		return c, fmt.Errorf("%w: the weight must be from 1 to %d", api.ErrBadRequest, topology.MaxWeight)
	}
	if w.Zone != nil {
		if err := topology.CheckZone(*w.Zone); err != nil {
			return c, fmt.Errorf("%w: %w", api.ErrBadRequest, err)
		}
	}
	if len(w.Nodes) > len(top.Nodes)+len(top.Removed) {
		return c, fmt.Errorf("%w: the request lists %d nodes, but the cluster has %d", api.ErrBadRequest, len(w.Nodes), len(top.Nodes))
	}
	for _, name := range w.Nodes {
		id, err := o.find(top, name)
		if err != nil {
			return c, err
		}
		c.Nodes = append(c.Nodes, id)
	}
	if c.Kind == topology.KindDetach && !removed(top, c) { // who has left needs no second time
		c.Nodes = slices.DeleteFunc(c.Nodes, func(id unkai.NodeID) bool { return slices.Contains(top.Removed, id) })
	}
	return c, nil
}

// PlanJob implements api.Operator.
func (o *Operator) PlanJob(ctx context.Context, w api.JobRequest) (api.Plan, error) {
	top := o.cfg.Managers.LatestTopology(ctx)
	if top == nil {
		return api.Plan{}, ErrNoTopology
	}
	c, err := o.change(top, w)
	if err != nil {
		return api.Plan{}, err
	}
	loads := o.cfg.FetchLoads(ctx, top)
	p, err := top.Plan(c, loads)
	if err != nil {
		if why := already(top, c); why != "" {
			return alreadyPlanned(top, c, why), nil
		}
		return api.Plan{}, refusal(top, err)
	}
	if why := idle(top, c, loads); why != "" {
		return alreadyPlanned(top, c, why), nil
	}
	out := o.describePlan(top, &p, loads)
	out.Warnings = append(out.Warnings, o.warnOfClients(top, &p, loads)...)
	out.Warnings = append(out.Warnings, warnOfStores(&p, loads)...)
	return out, nil
}

// refusal tells whether a change makes no sense, or only cannot be now.
func refusal(top *topology.Topology, err error) error {
	text := strings.TrimPrefix(err.Error(), "topology: ")
	switch j := top.Job; {
	case errors.Is(err, topology.ErrJobRunning), errors.Is(err, topology.ErrMigrating) && j != nil:
		return api.WithCode(api.CodeJobRunning, fmt.Errorf("%w: job %d (%s) is running, and jobs run one at a time; wait for it or run 'unkai job cancel'", api.ErrConflict, j.ID, j.Kind))
	case errors.Is(err, topology.ErrDeletePending):
		return api.ErrCleanupPending
	case errors.Is(err, topology.ErrMigrating), errors.Is(err, topology.ErrNoJob), errors.Is(err, topology.ErrTooFewManagers):
		return fmt.Errorf("%w: %s", api.ErrConflict, text)
	}
	return fmt.Errorf("%w: %s", api.ErrBadRequest, text)
}

// StartJob implements api.Operator.
func (o *Operator) StartJob(ctx context.Context, w api.JobRequest) (api.Job, error) {
	top := o.cfg.Managers.LatestTopology(ctx)
	if top == nil {
		return api.Job{}, ErrNoTopology
	}
	c, err := o.change(top, w)
	if err != nil {
		return api.Job{}, err
	}
	loads := o.cfg.FetchLoads(ctx, top)
	next, err := o.decide(ctx, func(t *topology.Topology) (topology.Topology, error) {
		if w.Epoch != 0 && uint32(t.Epoch) != w.Epoch && t.Job == nil {
			return topology.Topology{}, fmt.Errorf("%w (epoch %d, now %d); review a new plan", api.ErrTopologyChanged, w.Epoch, t.Epoch)
		}
		if err := unmeant(t, c, w, loads); err != nil {
			return topology.Topology{}, err
		}
		if idle(t, c, loads) != "" {
			return topology.Topology{}, errIdle
		}
		next, err := t.StartJob(c, t.EstimateBucketSizes(loads), o.cfg.Now(), topology.UnreachableNodes(loads)...)
		if err != nil {
			err = refusal(t, err)
		}
		return next, err
	})
	if errors.Is(err, errIdle) {
		return o.alreadyBegun(top, c), nil
	}
	if err != nil {
		if top := o.cfg.Managers.LatestTopology(ctx); already(top, c) != "" {
			return o.alreadyBegun(top, c), nil
		}
		return api.Job{}, err
	}
	if w.GiveUpLost {
		o.cfg.Log.Warn("an operator discarded lost replicas; acknowledged writes may be lost", "job", next.Job.ID, "nodes", ids(next.Job.Nodes))
	}
	return o.describeJob(next, next.Job), nil
}

func (o *Operator) decide(ctx context.Context, f func(*topology.Topology) (topology.Topology, error)) (*topology.Topology, error) {
	ctx, cancel := context.WithTimeout(ctx, changeLimit)
	defer cancel()
	return o.cfg.Managers.ChangeTopology(ctx, f)
}

// Jobs implements api.Operator.
func (o *Operator) Jobs(ctx context.Context) (api.JobList, error) {
	top := o.cfg.Managers.Topology()
	if top == nil {
		return api.JobList{}, ErrNoTopology
	}
	jobs := o.DescribeJobs(top)
	if jobs.Running != nil {
		jobs.Running.Throttled = o.fetchThrottledNodes(ctx, top)
	}
	if k := o.cfg.Indexes(); k != nil {
		jobs.Indexing = slices.ContainsFunc(top.Indexes, func(x topology.Index) bool { return !k.IsBuilt(x.Number) })
	}
	return jobs, nil
}

// ControlJob implements api.Operator.
func (o *Operator) ControlJob(ctx context.Context, order api.JobAction) (api.JobList, error) {
	top := o.cfg.Managers.LatestTopology(ctx)
	if top == nil {
		return api.JobList{}, ErrNoTopology
	}
	var away []unkai.NodeID
	for _, m := range top.Nodes {
		if !o.cfg.Nodes.IsReachable(m.ID) {
			away = append(away, m.ID)
		}
	}
	next, err := o.decide(ctx, func(t *topology.Topology) (topology.Topology, error) {
		if order.JobID != 0 && (t.Job == nil || t.Job.ID != order.JobID) {
			return topology.Topology{}, fmt.Errorf("%w: job %d is not running; see 'unkai jobs'", api.ErrConflict, order.JobID)
		}
		next, err := o.steer(t, order, away)
		if err != nil && !errors.Is(err, api.ErrBadRequest) {
			err = fmt.Errorf("%w: %s", api.ErrConflict, strings.TrimPrefix(err.Error(), "topology: "))
		}
		return next, err
	})
	if err != nil {
		return api.JobList{}, err
	}
	return o.DescribeJobs(next), nil
}

func (o *Operator) steer(t *topology.Topology, order api.JobAction, away []unkai.NodeID) (topology.Topology, error) {
	switch now := o.cfg.Now(); order.Action {
	case "pause":
		return t.PauseJob(now)
	case "resume":
		return t.ResumeJob(now)
	case "cancel":
		return t.CancelJob(away...)
	case "throttle":
		if order.Throttle < 0 {
			return topology.Topology{}, fmt.Errorf("%w: the throttle must be a number of bytes per second, or 0 for no limit", api.ErrBadRequest)
		}
		return t.SetThrottle(order.Throttle)
	case "auto-replace":
		after := order.AutoReplaceSeconds
		switch least := o.cfg.MinAutoReplace; {
		case after == nil || !(*after >= 0 && *after <= MaxAutoReplace.Seconds()):
			return topology.Topology{}, fmt.Errorf("%w: the auto-replace delay must be from %v to %v, or 0 to disable", api.ErrBadRequest, least, MaxAutoReplace)
		case *after == 0:
			return t.SetAutoReplace(0)
		default: // less could be a pause, or a restart
			return t.SetAutoReplace(max(int64(*after*1000), least.Milliseconds()))
		}
	}
	return topology.Topology{}, fmt.Errorf("%w: unknown action %q: must be pause, resume, cancel, throttle or auto-replace", api.ErrBadRequest, order.Action)
}
