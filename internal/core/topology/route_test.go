package topology_test

import (
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
)

// Every prepare quorum must overlap every write quorum of the joining set, because a value accepted
// there counts as chosen after the switch.
func TestPrepareQuorumOverlapsJoiningSet(t *testing.T) {
	for _, n := range []struct{ n, r, w int }{{3, 2, 2}, {3, 1, 3}, {5, 3, 3}} {
		top := topology.New(7, 16, n.n, n.r, n.w, topology.Node{ID: 1, Weight: 1})
		for id := kv.NodeID(2); id <= 6; id++ {
			joined, err := top.Join(topology.Node{ID: id, Weight: 1})
			if err != nil {
				t.Fatal(err)
			}
			next, err := joined.Attach(id)
			if err == nil {
				err = next.Seal()
			}
			if err != nil {
				t.Fatal(err)
			}
			moving := 0
			for b := range next.Buckets {
				r := next.Route(kv.Bucket(b))
				if !r.Joining {
					continue
				}
				moving++
				for promised := quorum.Mask(0); promised <= quorum.FirstN(len(r.Members)); promised++ {
					for accepted := quorum.Mask(0); accepted <= quorum.FirstN(len(r.Members)); accepted++ {
						later := quorum.Rule{Current: r.Write.Joining}
						if r.Prepare.IsMet(promised) && later.IsMet(accepted) && promised&accepted == 0 {
							t.Fatalf("%+v, %d nodes: prepare quorum %b misses write quorum %b", n, id, promised, accepted)
						}
					}
				}
			}
			if moving == 0 {
				t.Fatalf("%+v, %d nodes: nothing moves", n, id)
			}
			all := make([]kv.Bucket, next.Buckets)
			for b := range all {
				all[b] = kv.Bucket(b)
			}
			for next.CountMigrating() > 0 {
				next = next.AdvanceMigrations(all, nil, next.Buckets, nil)
				next = next.AdvanceMigrations(nil, all, next.Buckets, nil)
			}
			top = next
		}
	}
}
