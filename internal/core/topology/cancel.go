package topology

import (
	"errors"
	"fmt"
	"slices"

	"unkai"
)

// CancelJob is the topology in which the buckets that were not switched yet stay
// where they are. Those that were stay where they went: their new replicas hold
// what was accepted since. The nodes are again what they were, except that one
// which holds buckets by now stays attached, with less than its share.
//
// Nothing is lost by dropping a joining set. As long as a bucket is joining, every
// promise is asked of the present set and everything accepted needs W of it: it
// has been a register of its own all the time, and the joining set only made it
// harder to have something chosen. For gone see Apply.
func (t *Topology) CancelJob(gone ...unkai.NodeID) (Topology, error) { return t.cancel(nil, 0, gone) }

// cancel does it for an operator, or, when nodes are missed or one has returned, for the
// cluster itself.
func (t *Topology) cancel(missed []unkai.NodeID, returned unkai.NodeID, gone []unkai.NodeID) (Topology, error) {
	next, err := t.running()
	if err != nil {
		return Topology{}, err
	}
	for b := range next.ReplicaSets {
		if s := &next.ReplicaSets[b]; len(s.Joining) > 0 {
			*s = ReplicaSet{Epoch: next.Epoch, Replicas: s.Replicas, PendingDelete: next.pendingDelete(s, s.Joining)}
		} else {
			s.Queued = nil
		}
	}
	next.replicasBefore()
	named, itself := next.named(), len(missed) > 0 || returned != 0
	for _, was := range next.Job.PrevNodes {
		n, err := next.member(was.ID)
		if err != nil {
			continue // it had nothing and has left
		}
		next.Job.takeBack(n, &was)
		if was.State == Recognised && n.State == Recognised && !next.Job.attaches(n.ID) {
			continue // it was weighed, and has its share to come as before
		}
		if n.State = Recognised; named[n.Seat] {
			n.State = Attached
		}
		// Or it would be attached again at once. One that is missed has to be back first.
		n.ManualAttach = n.State == Recognised && was.State == Recognised && (!itself || was.ManualAttach)
	}
	if len(next.AttachedNodes()) == 0 {
		return Topology{}, fmt.Errorf("topology: cancelling would leave no node attached, because nodes lost their data and this job "+
			"reattaches them; let the job finish, and resume it if it is paused: %w", ErrTooFewManagers)
	}
	next.Job.Outcome, next.Job.Paused, next.Job.HasDeferred = JobCancelled, false, false
	next.Job.UnresponsiveNodes, next.Job.ReturnedNode = missed, returned
	return next, next.reelect(t.Managers, gone)
}

// takeBack gives a node the weight and zone that it had, unless it has others by now
// than the job gave it.
func (j *Job) takeBack(n, was *Node) {
	given := *was
	switch j.Kind {
	case KindWeigh:
		if j.Weight > 0 {
			given.Weight = j.Weight
		}
		if j.Zone != nil {
			given.Zone = *j.Zone
		}
	case KindReplace:
		if n.ID == j.Nodes[1] {
			given.Weight = j.PrevNodes[0].Weight
		}
	}
	if n.Weight == given.Weight {
		n.Weight = was.Weight
	}
	if n.Zone == given.Zone {
		n.Zone = was.Zone
	}
}

// attaches reports whether a node gets a share by the job that it did not have.
func (j *Job) attaches(id unkai.NodeID) bool {
	return j.Kind == KindAttach || j.Kind == KindReplace && j.Nodes[1] == id
}

// maxCancelAfter is the longest that a job which nobody has asked for waits for a node that
// is silent, in milliseconds: five minutes.
const maxCancelAfter = 5 * 60 * 1000

// AutoCancelTimeout is for how many milliseconds a job that nobody has asked for waits for a node
// that is to get buckets and is silent: as long as for any node before another takes its
// place, if that is wanted, but not for long, since such a node holds nothing yet that
// would have to be brought back.
func (t *Topology) AutoCancelTimeout() int64 {
	if t.AutoReplaceAfter == 0 {
		return maxCancelAfter
	}
	return min(t.AutoReplaceAfter, maxCancelAfter)
}

// AwaitedNodes are the nodes for each of which the job that runs waits should it be away: those
// to whom some bucket comes, or is due to come, that were no replicas of it before; and when
// nothing else is left to do, those with a share who have to delete old copies before
// they can be sent more. Who has none is sent nothing.
func (t *Topology) AwaitedNodes() (out []unkai.NodeID) {
	if t.Job == nil {
		return nil
	}
	wanted, deletes := make([]bool, t.MaxSeat+1), make([]bool, t.MaxSeat+1)
	last := t.Job.HasDeferred && t.CountMigrating() == 0
	for b := range t.ReplicaSets {
		s := &t.ReplicaSets[b]
		for _, seat := range newcomers(s.Replicas, slices.Concat(s.Joining, s.Queued)) {
			wanted[seat] = true
		}
		for _, seat := range s.PendingDelete {
			deletes[seat] = last
		}
	}
	for _, n := range t.Nodes {
		if wanted[n.Seat] || deletes[n.Seat] && n.State == Attached {
			out = append(out, n.ID)
		}
	}
	return out
}

// AbandonJob is Cancel by the cluster itself, of a job that nobody has asked for, since it waits
// for these nodes in vain. Nobody has said that they are not wanted: who holds nothing gets
// its share when it is back, as when it joined. For gone see Apply.
func (t *Topology) AbandonJob(missed []unkai.NodeID, gone ...unkai.NodeID) (Topology, error) {
	if t.Job != nil && !t.Job.Auto {
		return Topology{}, errors.New("topology: an operator started this job, so only an operator can cancel it")
	}
	return t.cancel(missed, 0, gone)
}

// AutoReplacedNode is the node for whose death the job that runs has begun by itself, which takes
// away what it holds; 0: there is none.
func (t *Topology) AutoReplacedNode() unkai.NodeID {
	j := t.Job
	if j == nil || !j.Auto || j.Outcome != JobRunning || j.Kind != KindDetach && j.Kind != KindReplace {
		return 0
	}
	return j.Nodes[0]
}

// CancelAutoReplace is Cancel by the cluster itself, of the job that has begun for the death of a node
// which is back. That one keeps what was not switched, and who was to take its place gets a
// share as when it joined. For gone see Apply.
func (t *Topology) CancelAutoReplace(gone ...unkai.NodeID) (Topology, error) {
	back := t.AutoReplacedNode()
	if back == 0 {
		return Topology{}, errors.New("topology: no automatic replacement is running")
	}
	return t.cancel(nil, back, gone)
}

// IsAutoCancelled reports whether the cluster itself has cancelled the job, so that nodes may lack a
// part of their share that nobody has refused them.
func (j *Job) IsAutoCancelled() bool { return len(j.UnresponsiveNodes) > 0 || j.ReturnedNode != 0 }

// AbandonedJob is the job that the cluster has cancelled by itself since it waited for a node in
// vain, if no job was about that node since; nil: there is none.
func (t *Topology) AbandonedJob(id unkai.NodeID) *Job {
	for i := len(t.JobHistory) - 1; i >= 0; i-- {
		switch j := &t.JobHistory[i]; {
		case slices.Contains(j.UnresponsiveNodes, id):
			return j
		case slices.Contains(j.Nodes, id):
			return nil
		}
	}
	return nil
}
