package topology

import "unkai"

// Bootstrap is the first topology of a cluster that begins with several nodes: t is that of a
// cluster of one, before there is any data, and the others get their shares at once.
func (t *Topology) Bootstrap(others ...Node) (Topology, error) {
	next := *t
	var ids []unkai.NodeID
	for _, n := range others {
		var err error
		if next, err = next.Join(n); err != nil {
			return Topology{}, err
		}
		if !n.ManualAttach {
			ids = append(ids, n.ID)
		}
	}
	if len(ids) == 0 {
		return next, nil
	}
	next, err := next.Attach(ids...)
	if err != nil {
		return Topology{}, err
	}
	all := make([]unkai.Bucket, next.Buckets)
	for b := range all {
		all[b] = unkai.Bucket(b)
	}
	// There is nothing to copy: each bucket goes from set to set in two steps.
	for next.CountMigrating() > 0 {
		next = next.AdvanceMigrations(all, nil, next.Buckets, nil)
		next = next.AdvanceMigrations(nil, all, next.Buckets, nil)
	}
	for b := range next.ReplicaSets {
		next.ReplicaSets[b].PendingDelete = nil
	}
	return next, nil
}
