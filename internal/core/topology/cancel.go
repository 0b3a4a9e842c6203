package topology

import (
	"errors"
	"fmt"
	"slices"

	"unkai/internal/core/kv"
)

// An operator can cancel a job, unless that would leave no attached node or too few live managers. The leader
// cancels an automatic one if a node that should receive buckets stays unresponsive, or if the dead node that the
// job replaces returns.

// CancelJob cancels the running job. Buckets that have not switched to their new replicas stay on
// the old ones. Buckets that have switched stay on the new ones, which hold the writes accepted
// since. Each of the job's nodes becomes Attached if a replica set includes it, and otherwise Recognised. It may
// hold less than its share. dead lists the nodes that the caller believes to be down, for the choice of managers.
//
// Dropping a joining set loses nothing. While a bucket has one, every prepare and accept still
// needs a quorum of the current set. The current set is therefore a complete register, and the
// joining set only added a condition for choosing a value.
func (t *Topology) CancelJob(dead ...kv.NodeID) (Topology, error) {
	return t.cancelJob(nil /* unresponsive */, 0 /* returned */, dead)
}

// cancelJob implements CancelJob. The cancellation is automatic if unresponsive or returned is set.
func (t *Topology) cancelJob(
	unresponsive []kv.NodeID, returned kv.NodeID, dead []kv.NodeID,
) (Topology, error) {
	next, err := t.cloneWithRunningJob()
	if err != nil {
		return Topology{}, err
	}
	for b := range next.ReplicaSets {
		if s := &next.ReplicaSets[b]; len(s.Joining) > 0 {
			next.settle(s, s.Replicas, s.Joining)
		} else {
			s.Queued = nil
		}
	}
	next.restoreReplicationFactor()
	referenced := next.referencedSeats()
	automatic := len(unresponsive) > 0 || returned != 0
	for _, prev := range next.Job.PrevNodes {
		n, err := next.mutableNode(prev.ID)
		if err != nil {
			continue // The node held nothing and was removed.
		}
		next.Job.restoreWeightAndZone(n, &prev)
		if prev.State == Recognised && n.State == Recognised && !next.Job.isAttaching(n.ID) {
			continue // The job only reweighted the node, which still awaits its share.
		}
		n.State = Recognised
		if referenced[n.Seat] {
			n.State = Attached
		}
		// Without ManualAttach, the node would be attached again immediately. After an automatic
		// cancellation that is not needed, because an unresponsive node must return first.
		n.ManualAttach = n.State == Recognised && prev.State == Recognised && (!automatic || prev.ManualAttach)
	}
	if len(next.AttachedNodes()) == 0 {
		return Topology{}, fmt.Errorf("topology: cancelling would leave no node attached, because nodes lost their data and this job "+
			"reattaches them; let the job finish, and resume it if it is paused: %w", ErrTooFewManagers)
	}
	next.Job.Outcome = JobCancelled
	next.Job.Paused = false
	next.Job.HasDeferred = false
	next.Job.UnresponsiveNodes = unresponsive
	next.Job.ReturnedNode = returned
	return next, next.reelectManagers(t.Managers, dead)
}

// restoreWeightAndZone resets n's weight and zone to those of prev, unless something other than the
// job has changed them since.
func (j *Job) restoreWeightAndZone(n, prev *Node) {
	assigned := *prev
	switch j.Kind {
	case KindWeigh:
		if j.Weight > 0 {
			assigned.Weight = j.Weight
		}
		if j.Zone != nil {
			assigned.Zone = *j.Zone
		}
	case KindReplace:
		// j.Nodes holds the old node and then its replacement.
		if n.ID == j.Nodes[1] {
			assigned.Weight = j.PrevNodes[0].Weight
		}
	}
	if n.Weight == assigned.Weight {
		n.Weight = prev.Weight
	}
	if n.Zone == assigned.Zone {
		n.Zone = prev.Zone
	}
}

// isAttaching reports whether the job gives node id its first buckets.
func (j *Job) isAttaching(id kv.NodeID) bool {
	return j.Kind == KindAttach || (j.Kind == KindReplace && j.Nodes[1] == id)
}

// maxAutoCancelTimeout is five minutes in milliseconds. See AutoCancelTimeout.
const maxAutoCancelTimeout = 5 * 60 * 1000

// AutoCancelTimeout returns how many milliseconds an automatic job waits for an unresponsive node
// that is to receive buckets. It is the auto-replace delay, if one is set, but at most five
// minutes: such a node holds no data yet, so giving up on it is cheap.
func (t *JobTable) AutoCancelTimeout() int64 {
	if t.AutoReplaceAfter == 0 {
		return maxAutoCancelTimeout
	}
	return min(t.AutoReplaceAfter, maxAutoCancelTimeout)
}

// AwaitedNodes returns the receiving nodes for which the running job waits. These are the new replicas of
// migrating and queued buckets. When only deferred buckets are left, they also include the attached nodes that
// must delete old copies before they can receive more.
func (t *Topology) AwaitedNodes() (out []kv.NodeID) {
	if t.Job == nil {
		return nil
	}
	isReceiving := make([]bool, t.seatTableLen())
	isDeleting := make([]bool, t.seatTableLen())
	onlyDeferredLeft := t.Job.HasDeferred && t.CountMigrating() == 0
	for b := range t.ReplicaSets {
		s := &t.ReplicaSets[b]
		for _, seat := range addedReplicas(s.Replicas, slices.Concat(s.Joining, s.Queued)) {
			isReceiving[seat] = true
		}
		for _, seat := range s.PendingDelete {
			isDeleting[seat] = onlyDeferredLeft
		}
	}
	for _, n := range t.Nodes {
		if isReceiving[n.Seat] || (isDeleting[n.Seat] && n.State == Attached) {
			out = append(out, n.ID)
		}
	}
	return out
}

// AbandonJob cancels an automatic job because it timed out waiting for the unresponsive nodes.
// Unlike after CancelJob, a node that holds nothing is still attached automatically when it
// returns. See Apply for dead.
func (t *Topology) AbandonJob(unresponsive []kv.NodeID, dead ...kv.NodeID) (Topology, error) {
	if t.Job != nil && !t.Job.Auto {
		return Topology{}, errors.New("topology: an operator started this job, so only an operator can cancel it")
	}
	return t.cancelJob(unresponsive, 0, dead)
}

// AutoReplacedNode returns the dead node that the running automatic job detaches or replaces, or 0
// if there is no such job.
func (t *JobTable) AutoReplacedNode() kv.NodeID {
	j := t.Job
	if j == nil || !j.Auto || j.Outcome != JobRunning {
		return 0
	}
	if j.Kind != KindDetach && j.Kind != KindReplace {
		return 0
	}
	return j.Nodes[0]
}

// CancelAutoReplace cancels an automatic replacement because the dead node has returned. That node
// keeps the buckets that have not switched, and its replacement is attached like any new node. See
// Apply for dead.
func (t *Topology) CancelAutoReplace(dead ...kv.NodeID) (Topology, error) {
	returned := t.AutoReplacedNode()
	if returned == 0 {
		return Topology{}, errors.New("topology: no automatic replacement is running")
	}
	return t.cancelJob(nil, returned, dead)
}

// IsAutoCancelled reports whether the cluster, not an operator, cancelled the job. Nodes may then
// lack buckets that they should still receive.
func (j *Job) IsAutoCancelled() bool { return len(j.UnresponsiveNodes) > 0 || j.ReturnedNode != 0 }

// AbandonedJob returns the job that was abandoned because node id was unresponsive. It returns nil
// if there is none, or if a later job involved that node.
func (t *JobTable) AbandonedJob(id kv.NodeID) *Job {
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
