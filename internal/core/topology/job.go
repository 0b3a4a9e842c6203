package topology

import (
	"errors"
	"fmt"
	"slices"

	"unkai"
)

// Job is a change that is under way, or was. All that is known of it is in the
// topology, so that any steward can go on with it.
type Job struct {
	ID int `json:"id"`
	Change
	Auto      bool          `json:"auto,omitempty"` // nobody has asked for it
	StartedAt int64         `json:"begun"`          // milliseconds since 1970
	EndedAt   int64         `json:"ended,omitempty"`
	Planned   MigrationSize `json:"planned"`
	Migrated  MigrationSize `json:"moved"` // so far
	// ExpectedMillis is how many milliseconds it was thought to take, without pauses; 0:
	// nobody knew.
	ExpectedMillis int64 `json:"expected,omitempty"`
	Paused         bool  `json:"paused,omitempty"`
	// PausedFor is for how many milliseconds it was paused, and Since when it was last.
	PausedFor int64 `json:"rested,omitempty"`
	PausedAt  int64 `json:"since,omitempty"`
	// Throttled says that there was a throttle, at least for a while.
	Throttled bool       `json:"throttled,omitempty"`
	Outcome   JobOutcome `json:"outcome,omitempty"` // also while a cancelled job comes to its end
	// UnresponsiveNodes are the silent nodes for which the cluster itself has cancelled it; none: an
	// operator has.
	UnresponsiveNodes []unkai.NodeID `json:"missed,omitempty"`
	// ReturnedNode is the node for whose death the job had begun by itself, and that was back: the
	// cluster itself has cancelled it. A version that does not know of it takes it for an
	// operator's word.
	ReturnedNode unkai.NodeID `json:"returned,omitempty"`
	// HasDeferred says that buckets could not set out with the others, because a node
	// had yet to forget its last time in their sets.
	HasDeferred bool `json:"held,omitempty"`

	PrevNodes    []Node `json:"before,omitempty"` // the nodes it is about, for Cancel
	PrevReplicas int    `json:"former,omitempty"` // how many replicas a key had, if it changes that
	// RetiredSeats are the seats that the new node of a replace has had since it began.
	RetiredSeats []unkai.Seat `json:"passed,omitempty"`
}

// JobOutcome is how a job ended.
type JobOutcome string

// The outcomes. A job that runs has none.
const (
	JobRunning   JobOutcome = ""
	JobDone      JobOutcome = "done"
	JobCancelled JobOutcome = "cancelled"
)

// maxHistory is how many jobs that have ended are remembered.
const maxHistory = 16

// Errors of jobs.
var (
	// ErrJobRunning says that another job is running.
	ErrJobRunning = errors.New("only one job can run at a time")
	// ErrNoJob says that none is.
	ErrNoJob = errors.New("topology: no job is running")
	// ErrDeletePending says that a plan cannot be made yet.
	ErrDeletePending = errors.New("a receiving node has yet to forget its old copy of the buckets; try again when that node is up")
)

// StartJob is the topology in which a change is a job that runs. Size gives what a
// bucket is thought to hold; nil: nobody knows. For gone see Apply.
func (t *Topology) StartJob(c Change, size func(unkai.Bucket) int64, now int64, gone ...unkai.NodeID) (Topology, error) {
	ending := t.Job != nil && c.GiveUpLost && t.Job.Outcome == JobCancelled // which it may never do otherwise
	if j := t.Job; j != nil && !ending {
		return Topology{}, fmt.Errorf("topology: job %d is running (%s): %w", j.ID, j.Kind, ErrJobRunning)
	}
	next, err := t.Apply(c, gone...)
	if err != nil {
		return Topology{}, err
	}
	if ending {
		next.end(now)
	}
	next.LastJobID++
	next.Job = &Job{ID: next.LastJobID, Change: c, StartedAt: now, HasDeferred: next.held > 0}
	if c.Kind == KindReplicas {
		next.Job.PrevReplicas = t.N
	}
	for _, id := range c.Nodes {
		if n, ok := t.Node(id); ok {
			next.Job.PrevNodes = append(next.Job.PrevNodes, n)
		}
	}
	next.plan(size)
	next.expect(size, gone)
	next.queue(t)
	return next, nil
}

// end puts the job to those that have ended.
func (t *Topology) end(now int64) {
	j := t.Job
	if j.Outcome == JobRunning {
		j.Outcome = JobDone
	}
	j.rest(now)
	j.EndedAt, j.Paused, j.HasDeferred, j.PrevNodes, j.RetiredSeats = now, false, false, nil, nil
	t.JobHistory = append(t.JobHistory, *j)
	if more := len(t.JobHistory) - maxHistory; more > 0 {
		t.JobHistory = t.JobHistory[more:]
	}
	t.Job = nil
}

// running is a copy with the next epoch whose job runs.
func (t *Topology) running() (Topology, error) {
	if t.Job == nil {
		return Topology{}, ErrNoJob
	}
	if t.Job.Outcome != JobRunning {
		return Topology{}, fmt.Errorf("topology: job %d is already %s and is finishing the buckets that have switched replicas", t.Job.ID, t.Job.Outcome)
	}
	return t.next(), nil
}

// PauseJob is the topology in which no more is brought for the job that runs. What
// is on its way stays so.
func (t *Topology) PauseJob(now int64) (Topology, error) {
	next, err := t.running()
	if err == nil && !next.Job.Paused {
		next.Job.Paused, next.Job.PausedAt = true, now
	}
	return next, err
}

// ResumeJob is the topology in which the job that runs goes on.
func (t *Topology) ResumeJob(now int64) (Topology, error) {
	next, err := t.running()
	if err == nil {
		next.Job.Paused = false
		next.Job.rest(now)
	}
	return next, err
}

// AdvanceJob is the next topology of a job of which nothing is on its way: either
// buckets set out that had to wait, or the job has ended. False: there is no such
// job, or it still waits. For gone see Apply.
func (t *Topology) AdvanceJob(size func(unkai.Bucket) int64, now int64, gone ...unkai.NodeID) (Topology, bool) {
	j := t.Job
	if j == nil || t.CountMigrating() > 0 {
		return Topology{}, false
	}
	if j.Outcome == JobRunning && (j.HasDeferred || t.holdsLeaving()) {
		return t.resend(size, gone)
	}
	next, ok := t.RemoveDrained(gone...)
	if !ok {
		next = t.next()
	}
	next.end(now)
	return next, true
}

// resend sends buckets on their way that could not set out before, or have lost the
// node to which they were.
func (t *Topology) resend(size func(unkai.Bucket) int64, gone []unkai.NodeID) (Topology, bool) {
	next := t.next()
	back := next.reattach(gone)
	if t.Job.Kind == KindReplace {
		to, _ := next.Node(t.Job.Nodes[1])
		for _, from := range append(slices.Clone(t.Job.RetiredSeats), t.Job.PrevNodes[0].Seat) { // the old node may have another by now
			next.handOver(from, to.Seat)
		}
	} else {
		next.full = t.Job.FullNodes
		next.move()
	}
	if back {
		next.elect(gone)
	}
	j := next.Job
	j.HasDeferred = next.held > 0
	j.Planned = j.Migrated // what was dropped is not to come
	next.plan(size)
	next.queue(t)
	return next, next.CountMigrating() > 0 || !j.HasDeferred && t.Job.HasDeferred
}

// CountDeferred is how many buckets were sent back, or could not set out with the others, and are
// sent on their way by the job that runs when nothing else is. For gone see Apply.
func (t *Topology) CountDeferred(gone ...unkai.NodeID) (n int) {
	if t.Job == nil || t.Job.Outcome != JobRunning || !t.Job.HasDeferred {
		return 0
	}
	then := t.arrived()
	then, _ = then.resend(nil, gone)
	for b := range then.ReplicaSets {
		if len(then.ReplicaSets[b].Queued) > 0 {
			n++
		}
	}
	return n + then.held
}

// reattach gives nodes a share again that had one when the job began, or were to get
// one by it, and have been reborn since: else it would go to others, only to come
// back. It reports whether there are such nodes.
func (t *Topology) reattach(gone []unkai.NodeID) (any bool) {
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
		} else if n.ManualAttach || n.Incarnation == 1 || slices.Contains(gone, n.ID) {
			continue
		}
		n.State, n.ManualAttach, any = Attached, false, true
	}
	return any
}

// holdsLeaving reports whether a leaving node is still named by a set.
func (t *Topology) holdsLeaving() bool {
	named := t.named()
	return slices.ContainsFunc(t.Nodes, func(n Node) bool { return n.State == Leaving && named[n.Seat] })
}

// ActiveMillis is for how many milliseconds a job that has ended was not paused.
func (j *Job) ActiveMillis() int64 { return j.EndedAt - j.StartedAt - j.PausedFor }

// rest ends a pause, if there is one.
func (j *Job) rest(now int64) {
	if j.PausedAt != 0 {
		j.PausedFor, j.PausedAt = j.PausedFor+max(0, now-j.PausedAt), 0
	}
}

// guess is size, where that is known, and else what a bucket of the plan holds in the mean.
func (j *Job) guess(size func(unkai.Bucket) int64) func(unkai.Bucket) int64 {
	if size == nil {
		return nil
	}
	return func(b unkai.Bucket) int64 {
		if n := size(b); n >= 0 {
			return n
		}
		return j.Planned.Bytes / int64(max(1, j.Planned.Replicas))
	}
}

// plan adds what is on its way to the job's plan.
func (t *Topology) plan(size func(unkai.Bucket) int64) {
	for b := range t.ReplicaSets {
		if s := &t.ReplicaSets[b]; len(s.Joining) > 0 {
			t.Job.Planned.add(s, unkai.Bucket(b), size)
		}
	}
}

// expect notes how long the job that begins is thought to take.
func (t *Topology) expect(size func(unkai.Bucket) int64, gone []unkai.NodeID) {
	flows, _ := t.flows(size, func(seat unkai.Seat) bool {
		n, ok := t.NodeBySeat(seat)
		return !ok || slices.Contains(gone, n.ID)
	})
	t.Job.ExpectedMillis, _ = t.lasts(flows)
	t.Job.Throttled = t.Throttle > 0
}
