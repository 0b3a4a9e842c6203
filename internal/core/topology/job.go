package topology

import (
	"errors"
	"fmt"
	"slices"

	"unkai/internal/core/kv"
)

// JobTable holds the jobs and the settings that control them.
type JobTable struct {
	// Job is the current job, or nil. JobHistory lists recently finished jobs, oldest first.
	Job        *Job  `json:"job,omitempty"`
	JobHistory []Job `json:"history,omitempty"`
	LastJobID  int   `json:"jobs,omitempty"`
	// Throttle limits each node's migration traffic in bytes per second. Zero means no limit.
	Throttle int64 `json:"throttle,omitempty"`
	// AutoReplaceAfter is how many milliseconds a node can be unresponsive before its buckets are
	// automatically re-replicated. Zero disables this.
	AutoReplaceAfter int64 `json:"auto_replace,omitempty"`
}

// Job is a running or finished Change. Its entire state is in the topology, so any leader can
// continue it.
//
// StartJob queues the buckets that must migrate, and AdvanceMigrations takes them through their steps
// (migration.go). Once no bucket migrates, AdvanceJob queues the deferred buckets, or moves the job to the history.
type Job struct {
	ID int `json:"id"`
	Change
	Auto      bool          `json:"auto,omitempty"` // Started by the cluster, not by an operator
	StartedAt int64         `json:"begun"`          // Unix milliseconds
	EndedAt   int64         `json:"ended,omitempty"`
	Planned   MigrationSize `json:"planned"`
	Migrated  MigrationSize `json:"moved"` // Progress so far
	// ExpectedMillis is the estimated duration without pauses, or 0 if unknown.
	ExpectedMillis int64 `json:"expected,omitempty"`
	Paused         bool  `json:"paused,omitempty"`
	// PausedFor is the total length of past pauses in milliseconds. PausedAt is when the current
	// pause started, or 0.
	PausedFor int64 `json:"rested,omitempty"`
	PausedAt  int64 `json:"since,omitempty"`
	// Throttled is true if a throttle applied at any time during the job.
	Throttled bool       `json:"throttled,omitempty"`
	Outcome   JobOutcome `json:"outcome,omitempty"` // Already set while a cancelled job winds down
	// UnresponsiveNodes are the nodes that caused AbandonJob to cancel the job.
	UnresponsiveNodes []kv.NodeID `json:"missed,omitempty"`
	// ReturnedNode is the node whose return caused CancelAutoReplace to cancel the job.
	ReturnedNode kv.NodeID `json:"returned,omitempty"`
	// HasDeferred is true if some buckets must start migrating later, for example because a target
	// node has yet to delete its old copy.
	HasDeferred bool `json:"held,omitempty"`

	PrevNodes    []Node `json:"before,omitempty"` // The affected nodes before the job, for CancelJob
	PrevReplicas int    `json:"former,omitempty"` // The earlier replication factor, if the job changes it
	// RetiredSeats are the earlier seats of the replacement node, if it has lost its data during a replace
	// job. They may already have received buckets, which must migrate again.
	RetiredSeats []kv.Seat `json:"passed,omitempty"`
}

// JobOutcome is how a job ended.
type JobOutcome string

// The outcomes of a job. A running job has the zero value.
const (
	JobRunning   JobOutcome = ""
	JobDone      JobOutcome = "done"
	JobCancelled JobOutcome = "cancelled"
)

// maxHistory limits JobHistory, which is stored and sent with every topology.
const maxHistory = 16

// Errors of jobs.
var (
	// ErrJobRunning reports that another job is running.
	ErrJobRunning = errors.New("only one job can run at a time")
	// ErrNoJob reports that no job is running.
	ErrNoJob = errors.New("topology: no job is running")
	// ErrDeletePending reports that a change must wait for a node to delete its old copy of a
	// bucket.
	ErrDeletePending = errors.New(
		"a receiving node has yet to forget its old copy of the buckets; try again when that node is up")
)

// IsJobSupersededBy reports whether a job for c would replace the running one. A cancelled job that needs lost
// nodes might never finish otherwise.
func (t *JobTable) IsJobSupersededBy(c Change) bool {
	return t.Job != nil && c.GiveUpLost && t.Job.Outcome == JobCancelled
}

// StartJob starts a job for c and queues the buckets that must migrate. size returns a bucket's
// estimated size in bytes, and is nil if sizes are unknown. dead lists the nodes that the caller
// believes to be down.
func (t *Topology) StartJob(
	c Change, size func(kv.Bucket) int64, now int64, dead ...kv.NodeID,
) (Topology, error) {
	supersedes := t.IsJobSupersededBy(c)
	if j := t.Job; j != nil && !supersedes {
		return Topology{}, fmt.Errorf("topology: job %d is running (%s): %w", j.ID, j.Kind, ErrJobRunning)
	}
	next, err := t.Apply(c, dead...)
	if err != nil {
		return Topology{}, err
	}
	if supersedes {
		next.finishJob(now)
	}
	// For Apply, GiveUpLost also lets buckets continue without their lost replicas. For the running job,
	// both flags mean only that the old nodes have no writes to hand off. DiskLost is not encoded.
	c.GiveUpLost = c.GiveUpLost || c.DiskLost
	c.DiskLost = false
	next.LastJobID++
	next.Job = &Job{ID: next.LastJobID, Change: c, StartedAt: now, HasDeferred: next.deferredBuckets > 0}
	if c.Kind == KindReplicas {
		next.Job.PrevReplicas = t.N
	}
	for _, id := range c.Nodes {
		if n, ok := t.Node(id); ok {
			next.Job.PrevNodes = append(next.Job.PrevNodes, n)
		}
	}
	next.addPlannedSize(size)
	next.estimateJobDuration(size, dead)
	next.queueMigrations(t)
	return next, nil
}

// finishJob moves the job to the history, without the state that only a running job needs.
func (t *JobTable) finishJob(now int64) {
	j := t.Job
	if j.Outcome == JobRunning {
		j.Outcome = JobDone
	}
	j.endPause(now)
	j.EndedAt = now
	j.Paused = false
	j.HasDeferred = false
	j.PrevNodes = nil
	j.RetiredSeats = nil
	t.JobHistory = append(t.JobHistory, *j)
	t.JobHistory = t.JobHistory[max(0, len(t.JobHistory)-maxHistory):]
	t.Job = nil
}

// cloneWithRunningJob is like cloneNext, but fails unless a job is running.
func (t *Topology) cloneWithRunningJob() (Topology, error) {
	if t.Job == nil {
		return Topology{}, ErrNoJob
	}
	if t.Job.Outcome != JobRunning {
		return Topology{}, fmt.Errorf("topology: job %d is already %s and is finishing the buckets that have switched replicas",
			t.Job.ID, t.Job.Outcome)
	}
	return t.cloneNext(), nil
}

// PauseJob stops data transfer for the running job. Migrating buckets keep their state.
func (t *Topology) PauseJob(now int64) (Topology, error) {
	next, err := t.cloneWithRunningJob()
	if err == nil && !next.Job.Paused {
		next.Job.Paused, next.Job.PausedAt = true, now
	}
	return next, err
}

// ResumeJob resumes a paused job.
func (t *Topology) ResumeJob(now int64) (Topology, error) {
	next, err := t.cloneWithRunningJob()
	if err == nil {
		next.Job.Paused = false
		next.Job.endPause(now)
	}
	return next, err
}

// AdvanceJob takes the next step of a job that has no migrating buckets: it either queues the
// deferred buckets or finishes the job. It returns false if there is no job or the job must keep
// waiting. size and dead are as for StartJob.
func (t *Topology) AdvanceJob(size func(kv.Bucket) int64, now int64, dead ...kv.NodeID) (Topology, bool) {
	j := t.Job
	if j == nil || t.CountMigrating() > 0 {
		return Topology{}, false
	}
	if j.Outcome == JobRunning && (j.HasDeferred || t.hasUndrainedNodes()) {
		return t.retryDeferred(size, dead)
	}
	next, ok := t.RemoveDrained(dead...)
	if !ok {
		next = t.cloneNext()
	}
	next.finishJob(now)
	return next, true
}

// retryDeferred queues the buckets that could not start migrating earlier or whose target node lost
// its data. It reports whether the job made progress.
func (t *Topology) retryDeferred(size func(kv.Bucket) int64, dead []kv.NodeID) (Topology, bool) {
	next := t.cloneNext()
	reattached := next.reattachNodes(dead)
	if t.Job.Kind == KindReplace {
		// Nodes[0] is the old node, and Nodes[1] is its replacement.
		to, _ := next.Node(t.Job.Nodes[1])
		// The old node may have a new seat by now.
		for _, from := range append(slices.Clone(t.Job.RetiredSeats), t.Job.PrevNodes[0].Seat) {
			next.reassignBuckets(from, to.Seat)
		}
	} else {
		next.fullNodes = t.Job.FullNodes // The placement avoids these nodes, which are out of space
		next.migrateToPlacement()
	}
	// The managers, which vote on topologies, are chosen again because the attached nodes have changed.
	if reattached && next.reelectManagers(t.Managers, dead) != nil {
		next.Managers = slices.Clone(t.Managers) // The new managers could not decide the next topology.
	}
	j := next.Job
	j.HasDeferred = next.deferredBuckets > 0
	j.Planned = j.Migrated // Discard the plan for migrations that were aborted.
	next.addPlannedSize(size)
	next.queueMigrations(t)
	clearedDeferred := t.Job.HasDeferred && !j.HasDeferred
	return next, next.CountMigrating() > 0 || clearedDeferred
}

// CountDeferred returns how many buckets the running job will queue after its current migrations
// finish. dead is as for StartJob.
func (t *Topology) CountDeferred(dead ...kv.NodeID) (n int) {
	if t.Job == nil || t.Job.Outcome != JobRunning || !t.Job.HasDeferred {
		return 0
	}
	future := t.afterMigrations()
	future, _ = future.retryDeferred(nil, dead)
	for b := range future.ReplicaSets {
		if len(future.ReplicaSets[b].Queued) > 0 {
			n++
		}
	}
	return n + future.deferredBuckets
}

// reattachNodes attaches the nodes that have lost their data, and reports whether there were any.
// Otherwise their buckets would move to other nodes and then back.
//
// A new incarnation returns an attached node to the state Recognised, in which it gets no buckets. A replace
// job reattaches only its replacement node. Any other job reattaches each live node that is past its first
// incarnation, unless ManualAttach reserves that for the operator. StartNewIncarnation clears
// ManualAttach for a node that was attached.
func (t *Topology) reattachNodes(dead []kv.NodeID) (reattached bool) {
	for i := range t.Nodes {
		n := &t.Nodes[i]
		if n.State != Recognised {
			continue
		}
		if t.Job.Kind == KindReplace {
			if n.ID != t.Job.Nodes[1] {
				continue
			}
			if from, ok := t.Node(t.Job.Nodes[0]); ok {
				n.Weight = from.Weight
			}
		} else if n.ManualAttach || n.Incarnation == 1 || slices.Contains(dead, n.ID) {
			continue
		}
		n.State = Attached
		n.ManualAttach = false
		reattached = true
	}
	return reattached
}

// hasUndrainedNodes reports whether a replica set still includes a leaving node.
func (p *Placement) hasUndrainedNodes() bool {
	referenced := p.referencedSeats()
	return slices.ContainsFunc(p.Nodes, func(n Node) bool { return n.State == Leaving && referenced[n.Seat] })
}

// ActiveMillis returns the duration of a finished job in milliseconds, excluding pauses.
func (j *Job) ActiveMillis() int64 { return j.EndedAt - j.StartedAt - j.PausedFor }

func (j *Job) endPause(now int64) {
	if j.PausedAt != 0 {
		j.PausedFor += max(0, now-j.PausedAt)
		j.PausedAt = 0
	}
}

// withSizeFallback wraps size so that a bucket of unknown (negative) size gets the plan's average.
func (j *Job) withSizeFallback(size func(kv.Bucket) int64) func(kv.Bucket) int64 {
	if size == nil {
		return nil
	}
	return func(b kv.Bucket) int64 {
		if n := size(b); n >= 0 {
			return n
		}
		return j.Planned.Bytes / int64(max(1, j.Planned.Replicas))
	}
}

// addPlannedSize adds every migration to the job's plan. A change puts the target of each migration into
// ReplicaSet.Joining. Call addPlannedSize before queueMigrations moves the targets to ReplicaSet.Queued,
// where they wait without affecting quorums.
func (t *Topology) addPlannedSize(size func(kv.Bucket) int64) {
	for b := range t.ReplicaSets {
		if s := &t.ReplicaSets[b]; len(s.Joining) > 0 {
			t.Job.Planned.addBucket(s, kv.Bucket(b), size)
		}
	}
}

// estimateJobDuration sets ExpectedMillis and Throttled of a new job.
func (t *Topology) estimateJobDuration(size func(kv.Bucket) int64, dead []kv.NodeID) {
	transfers, _ := t.planTransfers(size, func(seat kv.Seat) bool {
		n, ok := t.NodeBySeat(seat)
		return !ok || slices.Contains(dead, n.ID)
	})
	t.Job.ExpectedMillis, _ = t.estimateDuration(transfers)
	t.Job.Throttled = t.Throttle > 0
}
