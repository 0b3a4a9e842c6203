package transfer_test

import (
	"encoding/binary"
	"slices"
	"testing"
	"time"

	"unkai"
	"unkai/internal/nodetest"
	"unkai/internal/store"
)

// Who joins a bucket knows up to where the replicas before it have forgotten: or a
// round that does not know what became of its value would take a key that was deleted
// and purged for one that never was.
func TestFloorsMoveWithTheirBuckets(t *testing.T) {
	grow(t, 100, func(t *testing.T, g *growing) {
		floors := map[unkai.Bucket]unkai.Ballot{}
		for i := range 100 {
			nodetest.RunOps(g.Nodes[0].Coordinator, unkai.Op{Kind: unkai.Delete, Key: key(i)})
			q := g.NewCall(string(key(i)))
			for _, n := range g.Nodes {
				was := g.StoredRecord(t, n, string(key(i)))
				if err := n.Engine.Purge(q.Bucket, q.Hash, q.Key, was.Ballot); err != nil {
					t.Fatal(err)
				}
				floors[q.Bucket] = max(floors[q.Bucket], n.Engine.MinBallot(q.Bucket))
			}
		}
		g.StartAttach(t)
		g.RunMigrators(t, 3*time.Second)
		if said := g.CheckTransferred(t); said != 3 {
			t.Errorf("%d of 3 replicas have transferred everything", said)
		}
		for _, b := range g.MigratingBuckets() {
			if got := g.Nodes[3].Engine.MinBallot(b); got != floors[b] {
				t.Errorf("bucket %d has forgotten up to %v where it joins, and up to %v before", b, got, floors[b])
			}
		}
	})
}

// forgetful is an engine that cannot take over a floor.
type forgetful struct{ store.Engine }

func (forgetful) RaiseMinBallot(unkai.Bucket, unkai.Ballot) error { return store.ErrFailed }

// Who cannot tell enough of the joining replicas has not transferred the bucket.
func TestNothingIsTransferredWithoutItsFloor(t *testing.T) {
	grow(t, 100, func(t *testing.T, g *growing) {
		for b := range unkai.Bucket(16) {
			if err := g.Nodes[0].Engine.RaiseMinBallot(b, 9); err != nil {
				t.Fatal(err)
			}
		}
		for _, n := range g.Nodes[1:] {
			e := n.Engine.(*scanned)
			e.Engine = forgetful{e.Engine}
		}
		g.WrapEngine = func(e store.Engine) store.Engine { return forgetful{e} }
		g.StartAttach(t)
		g.RunMigrators(t, 3*time.Second)
		for i, m := range g.Migrators[:3] {
			want := g.MigratingBuckets()
			if i == 0 {
				want = nil
			}
			if buckets, _ := m.TransferredBuckets(); !slices.Equal(buckets, want) {
				t.Errorf("node %d has transferred %v, want %v", i+1, buckets, want)
			}
		}
	})
}

// A floor that no ballots lead to is not believed: it would stay for good, and nothing new
// could be written to the bucket any more.
func TestFloorOutOfReach(t *testing.T) {
	grow(t, 10, func(t *testing.T, g *growing) {
		g.StartAttach(t)
		b := g.MigratingBuckets()[0]
		tell := func(floor unkai.Ballot) error {
			question := []byte{10} // raise the floor
			question = binary.LittleEndian.AppendUint16(question, uint16(b))
			question = binary.LittleEndian.AppendUint32(question, uint32(g.Topology.Load().Route(b).Epoch))
			question = binary.LittleEndian.AppendUint64(question, uint64(floor))
			_, err := g.Dispatch(4, question)
			return err
		}
		engine := g.Nodes[3].Engine
		for _, counter := range []uint64{1<<48 - 1, 3<<46 + 1} {
			if err := tell(unkai.MakeBallot(counter, 1)); err == nil || engine.MinBallot(b) != 0 {
				t.Errorf("counter %d: %v, and the floor is %v", counter, err, engine.MinBallot(b))
			}
		}
		last := unkai.MakeBallot(3<<46, 1)
		if err := tell(last); err != nil || engine.MinBallot(b) != last {
			t.Errorf("%v, and the floor is %v", err, engine.MinBallot(b))
		}
	})
}
