package topology

import "unkai/internal/core/kv"

// Bootstrap returns the first topology of a cluster that starts with several nodes. t must be a
// single-node cluster without data. The other nodes receive their buckets immediately.
// A node with ManualAttach only joins, and gets no buckets until an operator attaches it.
func (t *Topology) Bootstrap(others ...Node) (Topology, error) {
	next := *t
	var ids []kv.NodeID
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
	all := make([]kv.Bucket, next.Buckets)
	for b := range all {
		all[b] = kv.Bucket(b)
	}
	// There is no data to copy, so switch and release every bucket right away.
	for next.CountMigrating() > 0 {
		next = next.AdvanceMigrations(all, nil, next.Buckets, nil)
		next = next.AdvanceMigrations(nil, all, next.Buckets, nil)
	}
	for b := range next.ReplicaSets {
		next.ReplicaSets[b].PendingDelete = nil
	}
	return next, nil
}
