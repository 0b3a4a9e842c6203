package transfer_test

import (
	"encoding/binary"
	"slices"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/storetest"
	"unkai/internal/test/nodetest"
)

// A new replica needs the bucket's minimum ballot. Otherwise a round that does not know the outcome
// of its proposal would mistake a purged key for one that never existed.
func TestMinBallotIsTransferred(t *testing.T) {
	withGrowingCluster(t, 100, func(t *testing.T, g *growingCluster) {
		minBallots := map[kv.Bucket]kv.Ballot{}
		for i := range 100 {
			nodetest.RunOps(g.Nodes[0].Coordinator, kv.Op{Kind: kv.Delete, Key: key(i)})
			call := g.NewCall(string(key(i)))
			for _, n := range g.Nodes {
				stored := g.StoredRecord(t, n, string(key(i)))
				if err := storetest.Purge(n.Engine, call.Bucket, call.Hash, call.Key, stored.Ballot); err != nil {
					t.Fatal(err)
				}
				minBallots[call.Bucket] = max(minBallots[call.Bucket], n.Engine.MinBallot(call.Bucket))
			}
		}
		g.StartAttach(t)
		g.RunMigrators(t, 3*time.Second)
		if finished := g.CheckTransferred(t); finished != 3 {
			t.Errorf("%d of 3 replicas have transferred everything", finished)
		}
		for _, b := range g.MigratingBuckets() {
			if got := g.Nodes[3].Engine.MinBallot(b); got != minBallots[b] {
				t.Errorf("bucket %d: new replica has minimum ballot %v, want %v", b, got, minBallots[b])
			}
		}
	})
}

type failingMinBallotEngine struct{ store.Engine }

func (failingMinBallotEngine) RaiseMinBallot(kv.Bucket, kv.Ballot) error {
	return store.ErrFailed
}

// A bucket is not transferred until a quorum of the joining set has its minimum ballot.
func TestTransferFailsWithoutMinBallot(t *testing.T) {
	withGrowingCluster(t, 100, func(t *testing.T, g *growingCluster) {
		for b := range kv.Bucket(16) {
			if err := g.Nodes[0].Engine.RaiseMinBallot(b, 9); err != nil {
				t.Fatal(err)
			}
		}
		for _, n := range g.Nodes[1:] {
			e := n.Engine.(*hookedEngine)
			e.Engine = failingMinBallotEngine{e.Engine}
		}
		g.WrapEngine = func(e store.Engine) store.Engine { return failingMinBallotEngine{e} }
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

// A minimum ballot that no node can reach would block new keys in the bucket permanently.
func TestMinBallotOutOfRangeIsRejected(t *testing.T) {
	withGrowingCluster(t, 10, func(t *testing.T, g *growingCluster) {
		g.StartAttach(t)
		b := g.MigratingBuckets()[0]
		sendMinBallot := func(minBallot kv.Ballot) error {
			request := []byte{10} // MsgMinBallot
			request = binary.LittleEndian.AppendUint16(request, uint16(b))
			request = binary.LittleEndian.AppendUint32(request, uint32(g.Topology.Load().Route(b).Epoch))
			request = binary.LittleEndian.AppendUint64(request, uint64(minBallot))
			_, err := g.Dispatch(4, request)
			return err
		}
		engine := g.Nodes[3].Engine
		for _, counter := range []uint64{1<<48 - 1, 3<<46 + 1} {
			if err := sendMinBallot(kv.MakeBallot(counter, 1)); err == nil || engine.MinBallot(b) != 0 {
				t.Errorf("counter %d: got error %v and minimum ballot %v, want an error and 0", counter, err, engine.MinBallot(b))
			}
		}
		last := kv.MakeBallot(3<<46, 1)
		if err := sendMinBallot(last); err != nil || engine.MinBallot(b) != last {
			t.Errorf("got error %v and minimum ballot %v, want the ballot applied", err, engine.MinBallot(b))
		}
	})
}
