package topology

import (
	"encoding/json"
	"fmt"
	"testing"

	"unkai/internal/core/kv"
)

// newMidMigration returns a cluster that is attaching one more node. Half of that node's buckets
// have migrated, some are migrating and the rest are queued.
func newMidMigration(t testing.TB, nodes, buckets int) Topology {
	top := New(1, buckets, 3, 2, 2, Node{ID: 1, Weight: 1})
	ids := []kv.NodeID{}
	join := func(id kv.NodeID) {
		var err error
		if top, err = top.Join(Node{ID: id, Weight: 1}); err != nil {
			t.Fatal(err)
		}
	}
	for id := kv.NodeID(2); id <= kv.NodeID(nodes); id++ {
		join(id)
		ids = append(ids, id)
	}
	var err error
	if top, err = top.Attach(ids...); err != nil {
		t.Fatal(err)
	}
	var seats []kv.Seat
	for _, n := range top.Nodes {
		seats = append(seats, n.Seat)
	}
	top = top.AdvanceMigrations(allBuckets(buckets), nil, 0, nil)
	top = top.AdvanceMigrations(nil, allBuckets(buckets), 0, nil)
	deleted := map[kv.Seat][]kv.Bucket{}
	for _, seat := range seats {
		deleted[seat] = top.PendingDeletes(seat)
	}
	top = top.ConfirmDeletes(deleted)
	join(kv.NodeID(nodes + 1))
	top, err = top.StartJob(Change{Kind: KindAttach, Nodes: []kv.NodeID{kv.NodeID(nodes + 1)}}, nil, 1)
	if err != nil {
		t.Fatal(err)
	}
	moving := top.CountMigrating()
	for top.CountMigrating() > moving/2 {
		top = advanceWave(&top)
	}
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	return top
}

func allBuckets(buckets int) (out []kv.Bucket) {
	for b := range buckets {
		out = append(out, kv.Bucket(b))
	}
	return out
}

// advanceWave moves every migrating bucket one step forward and starts the next wave.
func advanceWave(t *Topology) Topology {
	return t.AdvanceMigrations(allBuckets(t.Buckets), allBuckets(t.Buckets), t.Buckets/16, nil)
}

func forEachClusterSize(b *testing.B, f func(b *testing.B, prev, cur *Topology)) {
	for _, s := range []struct{ nodes, buckets int }{{4, 1024}, {4, 65536}, {30, 8192}, {60, 65536}} {
		b.Run(fmt.Sprintf("%d nodes/%d buckets", s.nodes, s.buckets), func(b *testing.B) {
			if len(benchTopologies[s]) == 0 { // Setup is slow, so cache it.
				prev := newMidMigration(b, s.nodes, s.buckets)
				cur := advanceWave(&prev)
				if err := cur.Seal(); err != nil {
					b.Fatal(err)
				}
				benchTopologies[s] = []*Topology{&prev, &cur}
			}
			f(b, benchTopologies[s][0], benchTopologies[s][1])
		})
	}
}

var benchTopologies = map[struct{ nodes, buckets int }][]*Topology{}

func BenchmarkJSON(b *testing.B) {
	forEachClusterSize(b, func(b *testing.B, _, cur *Topology) {
		text, _ := json.Marshal(cur)
		for b.Loop() {
			got := new(Topology)
			if err := json.Unmarshal(text, got); err != nil {
				b.Fatal(err)
			}
		}
		b.ReportMetric(float64(len(text)), "bytes")
	})
}

func BenchmarkFullEncoding(b *testing.B) {
	forEachClusterSize(b, func(b *testing.B, _, cur *Topology) {
		full := cur.Encode()
		b.Run("encode", func(b *testing.B) {
			for b.Loop() {
				cur.Encode()
			}
		})
		b.Run("decode", func(b *testing.B) {
			for b.Loop() {
				if _, err := Decode(full); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(len(full)), "bytes")
		})
	})
}

func BenchmarkDelta(b *testing.B) {
	forEachClusterSize(b, func(b *testing.B, prev, cur *Topology) {
		delta := cur.EncodeDelta(prev)
		b.Run("make", func(b *testing.B) {
			for b.Loop() {
				cur.EncodeDelta(prev)
			}
		})
		b.Run("apply", func(b *testing.B) {
			for b.Loop() {
				if _, err := prev.ApplyDelta(delta); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(len(delta)), "bytes")
		})
	})
}

func BenchmarkSeal(b *testing.B) {
	forEachClusterSize(b, func(b *testing.B, prev, cur *Topology) {
		for _, incremental := range []bool{false, true} {
			b.Run(fmt.Sprintf("incremental %v", incremental), func(b *testing.B) {
				for b.Loop() {
					next := *cur
					if incremental {
						next.prevSeal = prev.seal
					}
					if err := next.Seal(); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	})
}

func BenchmarkAdvanceMigrations(b *testing.B) {
	forEachClusterSize(b, func(b *testing.B, prev, _ *Topology) {
		for b.Loop() {
			advanceWave(prev)
		}
	})
}
