package topology

import (
	"cmp"
	"slices"
	"testing"

	"unkai/internal/core/kv"
)

func isNotIn(list nodeList) func(kv.NodeID) bool {
	return func(id kv.NodeID) bool { return !slices.Contains(list, id) }
}

// corruptionModel computes the Health of strong keys from the routes. Only the first half of the buckets is corrupt.
type corruptionModel struct {
	*Topology
	down, corrupt nodeList
}

func (m corruptionModel) isCorrupt(id kv.NodeID, b kv.Bucket) bool {
	return int(b) < m.Buckets/2 && slices.Contains(m.corrupt, id)
}

// isAvailable reports whether a bucket is readable and writable after some nodes have returned.
func (m corruptionModel) isAvailable(b kv.Bucket, returned ...kv.NodeID) bool {
	writes, reads := bucketAvailability(m.Topology, b, func(id kv.NodeID) bool {
		return slices.Contains(returned, id) || (!slices.Contains(m.down, id) && !m.isCorrupt(id, b))
	})
	return writes && reads
}

// isMissing reports whether a down node belongs to a set of the bucket that lacks its quorum.
func (m corruptionModel) isMissing(id kv.NodeID, b kv.Bucket) bool {
	s, r := &m.ReplicaSets[b], m.Route(b)
	lacksQuorum := func(set []kv.Seat, required int) bool {
		for _, seat := range set {
			n, ok := m.NodeBySeat(seat)
			if ok && !slices.Contains(m.down, n.ID) && !m.isCorrupt(n.ID, b) {
				required--
			}
		}
		return required > 0 && slices.Contains(set, kv.Seat(id))
	}
	return lacksQuorum(s.Replicas, max(m.R, m.W)) ||
		lacksQuorum(slices.Concat(s.Joining, s.Leaving), r.Write.Joining.Required)
}

func (m corruptionModel) countBuckets() (unavailable, lost, corrupt int) {
	for _, b := range allBuckets(m.Buckets) {
		if m.isAvailable(b) {
			continue
		}
		unavailable++
		if !m.isAvailable(b, m.NodeIDs()...) {
			lost++
		} else if !m.isAvailable(b, m.down...) {
			corrupt++
		}
	}
	return unavailable, lost, corrupt
}

func (m corruptionModel) listRecoveries() (list []NodeRecovery) {
	for _, id := range m.down {
		r := NodeRecovery{Node: id}
		for _, b := range allBuckets(m.Buckets) {
			if !m.isMissing(id, b) {
				continue
			}
			r.Buckets++
			if m.isAvailable(b, id) {
				r.Recovered++
			}
		}
		if r.Buckets > 0 {
			list = append(list, r)
		}
	}
	slices.SortStableFunc(list, func(a, b NodeRecovery) int {
		return cmp.Or(b.Recovered-a.Recovered, b.Buckets-a.Buckets)
	})
	return list
}

// For every combination of down and corrupt nodes, Health says why buckets are unavailable and which nodes would help.
func TestHealthExplainsUnavailableBuckets(t *testing.T) {
	for _, q := range quorumModels {
		top := sealed(t, q.clusterOf(
			"123", "345", "129", "189", "123 joining 345", "189 joining 123", "145 leaving 239", "124 leaving 389"))
		for _, down := range subsetsOf(top.NodeIDs()...) {
			for _, corrupt := range subsetsOf(slices.DeleteFunc(top.NodeIDs(), func(id kv.NodeID) bool {
				return slices.Contains(down, id)
			})...) {
				m := corruptionModel{top, down, corrupt}
				h := top.HealthWithCorruption(isNotIn(down), m.isCorrupt)
				unavailable, lost, tooCorrupt := m.countBuckets()
				if h.CountUnavailable() != unavailable || h.LostBuckets != lost || h.CorruptBuckets != tooCorrupt {
					t.Fatalf("%+v, down %v, corrupt %v: got %+v, want %d unavailable, %d lost and %d corrupt buckets",
						q, down, corrupt, h, unavailable, lost, tooCorrupt)
				}
				if want := m.listRecoveries(); !slices.Equal(h.Recoveries, want) {
					t.Fatalf("%+v, down %v, corrupt %v: got %+v, want %+v", q, down, corrupt, h.Recoveries, want)
				}
			}
		}
	}
}

// A fallback stands in for replicas that are down, but not for one that is corrupt.
func TestCorruptReplicaOfAlwaysWritableKeys(t *testing.T) {
	top := clusterOf(4, "123")
	top.Namespaces = []Namespace{eventualNamespace}
	for _, test := range []struct {
		down, corrupt          nodeList
		unreadable, tooCorrupt int
	}{
		{nodeList{1, 2, 3}, nil, 0, 0},
		{nodeList{2}, nodeList{1}, 0, 0},
		{nodeList{2, 3}, nodeList{1}, 8, 0},
		{nil, nodeList{1, 2, 3}, 8, 8},
	} {
		h := top.HealthWithCorruption(isNotIn(test.down), corruptionModel{&top, test.down, test.corrupt}.isCorrupt)
		isWritable := len(h.Writes.WithoutQuorum) == 0
		if !isWritable || len(h.Reads.WithoutQuorum) != test.unreadable || h.CorruptBuckets != test.tooCorrupt {
			t.Errorf("%+v: got %+v", test, h)
		}
	}
}

// A node that one bucket needs stays critical although it is corrupt in another.
func TestPartlyCorruptNodeIsCritical(t *testing.T) {
	top := clusterOf(3, "129", "123")
	isCorrupt := func(id kv.NodeID, b kv.Bucket) bool { return id == 1 && b%2 == 1 }
	if h := top.HealthWithCorruption(isNotIn(nil), isCorrupt); !slices.Equal(h.CriticalNodes, nodeList{1, 2, 3}) {
		t.Errorf("got the critical nodes %v, want all three", h.CriticalNodes)
	}
}
