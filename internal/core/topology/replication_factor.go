package topology

import (
	"fmt"
	"slices"
)

// setReplicationFactor changes N and starts the resulting migrations.
//
// A replica set that still has its old size must keep its old quorums, also on nodes that have not
// seen the change. R and W must therefore be majorities before and after, so that a set's quorums
// depend only on its own size. See quorumSizes.
func (t *Topology) setReplicationFactor(n int) (Topology, error) {
	majority := n/2 + 1
	if err := CheckQuorum(n, majority, majority); err != nil {
		return Topology{}, fmt.Errorf("topology: %w", err)
	}
	if oldMajority := t.N/2 + 1; t.R != oldMajority || t.W != oldMajority {
		return Topology{}, fmt.Errorf("topology: the cluster has R=%d and W=%d, but the replication factor can change only if both are majorities",
			t.R, t.W)
	}
	for i := range t.Namespaces {
		ns := &t.Namespaces[i]
		// With ClusterQuorum, the namespace's R and W follow the cluster's. Otherwise they stay, and must give the same
		// consistency mode with n replicas. A pending mode change (ns.Change) also prevents a new N.
		ownQuorumsFit := ns.R <= n && ns.W <= n && ModeOf(n, ns.R, ns.W) == t.Mode(ns)
		keepsGuarantees := ns.ClusterQuorum || ownQuorumsFit
		if ns.Change != nil || !keepsGuarantees {
			return Topology{}, fmt.Errorf("topology: with %d replicas, R=%d and W=%d would no longer give the same guarantees for %s; first "+
				"change them with 'unkai namespace'", n, ns.R, ns.W, ns.displayName())
		}
	}
	next, err := t.cloneForMigration()
	if err != nil {
		return Topology{}, err
	}
	next.setClusterQuorum(n, majority, majority)
	next.migrateToPlacement()
	return next, nil
}

func (ns *Namespace) displayName() string {
	if len(ns.Prefix) == 0 {
		return "keys without a namespace"
	}
	return fmt.Sprintf("namespace %q", ns.Prefix)
}

// restoreReplicationFactor undoes the job's change of N, if any. Buckets that have already switched
// keep their size until the next rebalance.
func (t *Topology) restoreReplicationFactor() {
	if j := t.Job; j.Kind == KindReplicas && j.PrevReplicas > 0 {
		t.setClusterQuorum(j.PrevReplicas, j.PrevReplicas/2+1, j.PrevReplicas/2+1)
	}
}

// HasReplicasJob reports whether the current job or one in the history changed N and was not
// cancelled.
func (t *JobTable) HasReplicasJob() bool {
	changesN := func(j Job) bool { return j.Kind == KindReplicas && j.Outcome != JobCancelled }
	return (t.Job != nil && changesN(*t.Job)) || slices.ContainsFunc(t.JobHistory, changesN)
}
