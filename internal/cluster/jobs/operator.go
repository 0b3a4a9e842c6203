package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/errcode"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// MaxAutoReplace is the maximum delay before an unreachable node is replaced automatically.
// The bound keeps the delay far from overflowing a time.Duration.
const MaxAutoReplace = 365 * 24 * time.Hour

// ErrNoTopology is returned by a node that has not joined a cluster yet.
var ErrNoTopology = errors.New("this node is not a member of a cluster yet")

// Operator handles administrative requests. Any node can serve them, because the managers commit
// the changes.
type Operator struct {
	Upgrades
	cfg     Config
	tracker progressTracker
}

// New returns an Operator.
func New(cfg Config) *Operator { return &Operator{Upgrades: cfg.Upgrades, cfg: cfg} }

func (o *Operator) parseJobRequest(top *topology.Topology, req api.JobRequest) (topology.Change, error) {
	c := topology.Change{
		Kind:       topology.ChangeKind(req.Kind),
		Weight:     req.Weight,
		Zone:       req.Zone,
		Replicas:   req.Replicas,
		GiveUpLost: req.GiveUpLost,
		DiskLost:   req.DiskLost,
	}
	if req.Weight < 0 || req.Weight > topology.MaxWeight {
		return c, fmt.Errorf("%w: the weight must be from 1 to %d", api.ErrBadRequest, topology.MaxWeight)
	}
	if req.Zone != nil {
		if err := topology.CheckZone(*req.Zone); err != nil {
			return c, fmt.Errorf("%w: %w", api.ErrBadRequest, err)
		}
	}
	if len(req.Nodes) > len(top.Nodes)+len(top.Removed) {
		return c, fmt.Errorf("%w: the request lists %d nodes, but the cluster has %d",
			api.ErrBadRequest, len(req.Nodes), len(top.Nodes))
	}
	var err error
	if c.Nodes, err = o.resolveNodes(top, req); err != nil {
		return c, err
	}
	// A detach skips the nodes that were already removed. If all were, they stay in c, which then counts as applied.
	if c.Kind == topology.KindDetach && !isAlreadyRemoved(&top.View, c) {
		c.Nodes = slices.DeleteFunc(c.Nodes, func(id kv.NodeID) bool { return slices.Contains(top.Removed, id) })
	}
	return c, nil
}

// PlanJob implements api.Operator.
func (o *Operator) PlanJob(ctx context.Context, req api.JobRequest) (api.Plan, error) {
	top := o.cfg.Managers.LatestTopology(ctx)
	if top == nil {
		return api.Plan{}, ErrNoTopology
	}
	c, err := o.parseJobRequest(top, req)
	if err != nil {
		return api.Plan{}, err
	}
	out, err := o.planChange(ctx, top, c)
	out.Names = o.hostNames(slices.Concat(top.NodeIDs(), c.Nodes))
	return out, err
}

// planChange previews c. A change that is already applied, is in progress or has no effect yields a plan
// with a NoOpReason, and no error.
func (o *Operator) planChange(ctx context.Context, top *topology.Topology, c topology.Change) (api.Plan, error) {
	loads := o.cfg.FetchLoads(ctx, top)
	c.EmptyNodes = topology.EmptyNodes(loads) // They run without a store; GiveUpLost gives up their data too
	p, err := top.Plan(c, loads)
	if err != nil {
		if reason := describeAlreadyApplied(top, c); reason != "" {
			return newNoOpPlan(top, c, reason), nil
		}
		return api.Plan{}, classifyJobError(&top.JobTable, err)
	}
	if reason := describeNoOp(top, c, loads); reason != "" {
		return newNoOpPlan(top, c, reason), nil
	}
	out := o.describePlan(top, &p, loads)
	out.Warnings = append(out.Warnings, o.clientWarnings(&top.View, &p, loads)...)
	out.Warnings = append(out.Warnings, durabilityWarnings(&p, loads)...)
	return out, nil
}

// classifyError maps err to api.ErrConflict if it is one of conflicts, which mean that the cluster's
// state prevents the change. It maps other errors to api.ErrBadRequest.
func classifyError(err error, conflicts ...error) error {
	if err == nil {
		return nil
	}
	kind := api.ErrBadRequest
	if slices.ContainsFunc(conflicts, func(c error) bool { return errors.Is(err, c) }) {
		kind = api.ErrConflict
	}
	return fmt.Errorf("%w: %s", kind, topology.FormatError(err))
}

func classifyJobError(table *topology.JobTable, err error) error {
	switch j := table.Job; {
	case errors.Is(err, topology.ErrJobRunning), errors.Is(err, topology.ErrMigrating) && j != nil:
		return errcode.Wrap(errcode.JobRunning, fmt.Errorf(
			"%w: job %d (%s) is running, and jobs run one at a time; wait for it or run 'unkai job cancel'",
			api.ErrConflict, j.ID, j.Kind))
	case errors.Is(err, topology.ErrDeletePending):
		return api.ErrCleanupPending
	}
	return classifyError(err, topology.ErrMigrating, topology.ErrNoJob, topology.ErrTooFewManagers)
}

// StartJob implements api.Operator.
func (o *Operator) StartJob(ctx context.Context, req api.JobRequest) (api.Job, error) {
	top := o.cfg.Managers.LatestTopology(ctx)
	if top == nil {
		return api.Job{}, ErrNoTopology
	}
	c, err := o.parseJobRequest(top, req)
	if err != nil {
		return api.Job{}, err
	}
	loads := o.cfg.FetchLoads(ctx, top)
	c.EmptyNodes = topology.EmptyNodes(loads)
	next, err := o.cfg.Managers.ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
		isPlanOutdated := req.Epoch != 0 && uint32(t.Epoch) != req.Epoch
		canStart := t.Job == nil || t.IsJobSupersededBy(c) // Otherwise the running job is the more useful error
		if isPlanOutdated && canStart {
			return topology.Topology{}, fmt.Errorf("%w (epoch %d, now %d); review a new plan",
				api.ErrTopologyChanged, req.Epoch, t.Epoch)
		}
		// A change needs req.Force if it is probably a mistake, such as one that leaves too few replicas.
		if err := checkForceRequired(t, c, req, loads); err != nil {
			return topology.Topology{}, err
		}
		if describeNoOp(t, c, loads) != "" {
			return topology.Topology{}, topology.ErrNoChange
		}
		next, err := t.StartJob(c, t.EstimateBucketSizes(loads), o.cfg.Now(), topology.UnreachableNodes(loads)...)
		if err != nil {
			err = classifyJobError(&t.JobTable, err)
		}
		return next, err
	})
	if errors.Is(err, topology.ErrNoChange) {
		return o.describeNoOpJob(top, c), nil
	}
	if err != nil {
		if top := o.cfg.Managers.LatestTopology(ctx); describeAlreadyApplied(top, c) != "" {
			return o.describeNoOpJob(top, c), nil
		}
		return api.Job{}, err
	}
	if req.GiveUpLost {
		o.cfg.Log.Warn("an operator discarded lost replicas; acknowledged writes may be lost",
			"job", next.Job.ID, "nodes", api.FormatNodeIDs(next.Job.Nodes))
	}
	return o.describeJob(next, next.Job), nil
}

// Jobs implements api.Operator.
func (o *Operator) Jobs(ctx context.Context) (api.JobList, error) {
	top := o.cfg.Managers.Topology()
	if top == nil {
		return api.JobList{}, ErrNoTopology
	}
	jobs := o.DescribeJobs(top)
	if jobs.Running != nil {
		jobs.Running.Throttled = o.fetchThrottledNodes(ctx, &top.Placement)
	}
	if maintainer := o.cfg.Indexes(); maintainer != nil {
		jobs.Indexing = slices.ContainsFunc(top.Indexes, func(x topology.Index) bool {
			return !maintainer.IsBuilt(x.Number)
		})
	}
	return jobs, nil
}

// ControlJob implements api.Operator.
func (o *Operator) ControlJob(ctx context.Context, action api.JobAction) (api.JobList, error) {
	top := o.cfg.Managers.LatestTopology(ctx)
	if top == nil {
		return api.JobList{}, ErrNoTopology
	}
	unreachable := slices.DeleteFunc(top.NodeIDs(), o.cfg.Nodes.IsReachable)
	next, err := o.cfg.Managers.ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
		if action.JobID != 0 && (t.Job == nil || t.Job.ID != action.JobID) {
			return topology.Topology{}, fmt.Errorf("%w: job %d is not running; see 'unkai jobs'",
				api.ErrConflict, action.JobID)
		}
		next, err := o.applyJobAction(t, action, unreachable)
		if err != nil && !errors.Is(err, api.ErrBadRequest) {
			err = fmt.Errorf("%w: %s", api.ErrConflict, topology.FormatError(err))
		}
		return next, err
	})
	if err != nil {
		return api.JobList{}, err
	}
	return o.DescribeJobs(next), nil
}

// applyJobAction returns the topology that follows t after an operator's action.
func (o *Operator) applyJobAction(
	t *topology.Topology, action api.JobAction, unreachable []kv.NodeID,
) (topology.Topology, error) {
	switch now := o.cfg.Now(); action.Action {
	case "pause":
		return t.PauseJob(now)
	case "resume":
		return t.ResumeJob(now)
	case "cancel":
		return t.CancelJob(unreachable...) // The list affects the choice of managers
	case "throttle":
		if action.Throttle < 0 {
			return topology.Topology{}, fmt.Errorf(
				"%w: the throttle must be a number of bytes per second, or 0 for no limit",
				api.ErrBadRequest)
		}
		return t.SetThrottle(action.Throttle)
	case "auto-replace":
		after := action.AutoReplaceSeconds
		switch minDelay := o.cfg.MinAutoReplace; {
		case after == nil || !(*after >= 0 && *after <= MaxAutoReplace.Seconds()): // also rejects NaN
			return topology.Topology{}, fmt.Errorf("%w: the auto-replace delay must be from %v to %v, or 0 to disable",
				api.ErrBadRequest, minDelay, MaxAutoReplace)
		case *after == 0:
			return t.SetAutoReplace(0)
		default: // a shorter delay could mistake a stall or restart for a failure
			return t.SetAutoReplace(max(int64(*after*1000), minDelay.Milliseconds()))
		}
	}
	return topology.Topology{}, fmt.Errorf(
		"%w: unknown action %q: must be pause, resume, cancel, throttle or auto-replace",
		api.ErrBadRequest, action.Action)
}
