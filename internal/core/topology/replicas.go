package topology

import (
	"errors"
	"fmt"
	"slices"
)

// setReplicas is the topology in which each key gets n replicas.
//
// A set that has not come to its new size yet must be read and written as before, also by nodes
// that have not heard of the change. So R and W are majorities before and after it: those of a set
// depend on its own size alone then; see needs.
func (t *Topology) setReplicas(n int) (Topology, error) {
	if t.FeatureLevel() < replicasLevel {
		return Topology{}, errors.New("topology: the earlier release cannot change the replication factor: upgrade all nodes, run 'unkai " +
			"upgrade finish' and try again")
	}
	majority := n/2 + 1
	if err := CheckQuorum(n, majority, majority); err != nil {
		return Topology{}, fmt.Errorf("topology: %w", err)
	}
	if now := t.N/2 + 1; t.R != now || t.W != now {
		return Topology{}, fmt.Errorf("topology: the cluster has R=%d and W=%d, but the replication factor can change only if both are majorities", t.R, t.W)
	}
	for i := range t.Namespaces {
		ns := &t.Namespaces[i]
		if ModeOf(t.N, ns.R, ns.W) != ModeOf(n, ns.R, ns.W) || ns.R > n || ns.W > n || ns.Change != nil {
			return Topology{}, fmt.Errorf("topology: with %d replicas, R=%d and W=%d would no longer give the same guarantees for %s; first "+
				"change them with 'unkai namespace'", n, ns.R, ns.W, ns.say())
		}
	}
	next, err := t.changing()
	if err != nil {
		return Topology{}, err
	}
	next.N, next.R, next.W = n, majority, majority
	next.move()
	return next, nil
}

// replicasLevel is that of the first release which knows sets that are larger than N.
const replicasLevel = 2

func (ns *Namespace) say() string {
	if len(ns.Prefix) == 0 {
		return "keys without a namespace"
	}
	return fmt.Sprintf("namespace %q", ns.Prefix)
}

// replicasBefore gives N back, if the job has changed it: what was switched keeps its size until
// the next rebalance.
func (t *Topology) replicasBefore() {
	if j := t.Job; j.Kind == KindReplicas && j.PrevReplicas > 0 {
		t.N, t.R, t.W = j.PrevReplicas, j.PrevReplicas/2+1, j.PrevReplicas/2+1
	}
}

// HasReplicasJob reports whether an operator has chosen N since the cluster began, as far as jobs are
// remembered.
func (t *Topology) HasReplicasJob() bool {
	chosen := func(j Job) bool { return j.Kind == KindReplicas && j.Outcome != JobCancelled }
	return t.Job != nil && chosen(*t.Job) || slices.ContainsFunc(t.JobHistory, chosen)
}
