package recovery

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/causal"
	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
	"unkai/internal/core/purge"
	"unkai/internal/core/wire"
	"unkai/internal/peer"
	"unkai/internal/store"
)

// takeNextKey must return each key up to the last hash once and in order, with its record from every page that has it.
func TestTakeNextKeyMergesPages(t *testing.T) {
	for seed := range uint64(100) {
		rng := rand.New(rand.NewPCG(seed, 0))
		pages, last := make([][]store.Entry, 3), rng.Uint64N(5)
		type row struct {
			hash    uint64
			key     string
			ballots [3]kv.Ballot
		}
		var want, got []row
		for hash := range uint64(5) {
			for _, key := range []string{"a", "b"} {
				r := row{hash: hash, key: key}
				for i := range pages {
					if r.ballots[i] = kv.Ballot(rng.IntN(2) * (i + 1)); r.ballots[i] != 0 {
						pages[i] = append(pages[i], store.Entry{Hash: hash, Key: []byte(key),
							Record: store.Record{Ballot: r.ballots[i]}})
					}
				}
				if hash <= last && r.ballots != [3]kv.Ballot{} {
					want = append(want, r)
				}
			}
		}
		for e, records := takeNextKey(pages, last); records != nil; e, records = takeNextKey(pages, last) {
			got = append(got, row{e.Hash, string(e.Key),
				[3]kv.Ballot{records[0].Ballot, records[1].Ballot, records[2].Ballot}})
		}
		if !slices.Equal(got, want) {
			t.Fatalf("seed %d: got %v, want %v", seed, got, want)
		}
	}
}

// mergeOfThree lets node 1 merge bucket 0. Node 1 is an intact replica that has purged tombstones, and node 2 is an
// outdated replica. Node 3 is a former replica.
type mergeOfThree struct {
	*testNode
	merger
	engines   [3]store.Engine
	countdown atomic.Int64 // See faultyStore
}

var purgedBounds = purge.Bounds{MinBallot: ballot(4), Watermark: kv.Watermark{Counter: ballot(4).Counter(), Seat: 3}}

func newMergeOfThree(t *testing.T) *mergeOfThree {
	req := requestOf(1, 1, 2, 3)
	m := &mergeOfThree{testNode: newNode(t, 1, nil, state{Request: req}).addPeers(2, 3)}
	for i, server := range []*RecordServer{m.Records, m.peers[2].records, m.peers[3].records} {
		m.engines[i] = newEngine(t)
		server.Serve(faultyStore{m.engines[i], &m.countdown}, numBuckets, req.ID)
	}
	must(t, m.engines[0].RaiseMinBallot(0, purgedBounds.MinBallot))
	must(t, m.engines[0].SetWatermark(0, purgedBounds.Watermark))
	bucket := disaster.Bucket{Quorum: 1, Copies: []disaster.Copy{
		{Node: 1, IsReplica: true, WitnessUpTo: 9, Digest: 1, Bounds: purgedBounds},
		{Node: 2, IsReplica: true, WitnessUpTo: 9, Condition: disaster.Outdated},
		{Node: 3, Condition: disaster.Damaged},
	}}
	ofNode2 := disaster.Bucket{Copies: []disaster.Copy{
		{Node: 2, IsReplica: true}, {Node: 3, Bounds: purgedBounds},
	}}
	m.merger = merger{
		records: m.Records, requestID: req.ID, onPhase: m.cfg.OnPhase, onObstacle: m.ownObstacle.Store,
		plan: &disaster.Plan{Base: newTopology(t), Buckets: []disaster.Bucket{bucket, ofNode2}},
	}
	return m
}

// hasRecord reports whether a key of bucket 0 has the given version and value. It ignores promises.
func hasRecord(t *testing.T, engine store.Engine, hash uint64, key string, want store.Record) bool {
	r, _, err := engine.Get(0, hash, []byte(key), nil, store.NoAccess)
	must(t, err)
	got := r.Record
	return got.Ballot == want.Ballot && got.Epoch == want.Epoch && got.Tombstone == want.Tombstone &&
		slices.Equal(got.Item.Value, want.Item.Value) && slices.Equal(got.CausalMeta, want.CausalMeta)
}

// A merge gives every replica the winning record of each key, and leaves other copies unchanged. The test fails each
// call to the stores in turn. The merge must report the failure, must not raise the bounds of a replica that lacks a
// record, and must succeed when it is repeated.
func TestMergeSurvivesEachStoreFault(t *testing.T) {
	var none store.Record
	old, newer, purged := strongValue(5, 1, "old"), strongValue(7, 1, "new"), strongValue(3, 1, "purged")
	laterEpoch, deleted := strongValue(6, 2, "later"), tombstone(purged.Ballot+1, 1)
	a, b := causalValue(5, 1, "a"), causalValue(8, 1, "b")
	leftover, siblings := encodeCausal(b), encodeCausal(causal.Merge(a.WithWatermark(purgedBounds.Watermark), b))
	keys := []struct {
		key          string
		before, want [3]store.Record
	}{
		{"equal", [3]store.Record{old, old, none}, [3]store.Record{old, old, none}},
		{"e:purged", [3]store.Record{none, encodeCausal(causalValue(3, 1, "x")), none}, [3]store.Record{}},
		{"on a former replica", [3]store.Record{old, old, newer}, [3]store.Record{newer, newer, newer}},
		{"later epoch", [3]store.Record{newer, laterEpoch, old}, [3]store.Record{laterEpoch, laterEpoch, old}},
		{"promised", [3]store.Record{old, {Promise: ballot(9)}, none}, [3]store.Record{old, old, none}},
		{"purged", [3]store.Record{none, purged, none}, [3]store.Record{deleted, deleted, none}},
		{"tombstone", [3]store.Record{none, deleted, none}, [3]store.Record{deleted, deleted, none}},
		{"left over", [3]store.Record{none, leftover, none}, [3]store.Record{none, leftover, none}},
		{"rewritten", [3]store.Record{old, leftover, none}, [3]store.Record{old, old, none}},
		{"e:left over", [3]store.Record{none, old, none}, [3]store.Record{none, old, none}},
		{"e:siblings", [3]store.Record{encodeCausal(a), leftover, none}, [3]store.Record{siblings, siblings, none}},
	}
	m := newMergeOfThree(t)
	listWrong := func(node int) (wrong []string) {
		for i, k := range keys {
			if !hasRecord(t, m.engines[node], uint64(i/2), k.key, k.want[node]) {
				wrong = append(wrong, k.key)
			}
		}
		return wrong
	}
	for failAt, hasFailed := int64(1), true; hasFailed; failAt++ {
		for node, engine := range m.engines {
			must(t, engine.DropBucket(0))
			for i, k := range keys {
				if k.before[node].Promise != 0 {
					put(t, engine, uint64(i/2), k.key, k.before[node])
				}
			}
		}
		m.countdown.Store(failAt)
		err := m.mergeBucket(t.Context(), 0)
		if hasFailed = m.countdown.Swap(0) <= 0; hasFailed != (err != nil) {
			t.Fatalf("call %d has failed: %t, but the merge returned %v", failAt, hasFailed, err)
		}
		if store.ReadBounds(m.engines[1], 0) != (purge.Bounds{}) && listWrong(1) != nil {
			t.Fatalf("call %d: the bounds rose before the records %q were merged", failAt, listWrong(1))
		}
		if hasFailed {
			must(t, m.mergeBucket(t.Context(), 0))
		}
		for node := range m.engines {
			if wrong := listWrong(node); wrong != nil {
				t.Fatalf("call %d: node %d has the wrong records for %q", failAt, node+1, wrong)
			}
		}
		if store.ReadBounds(m.engines[1], 0) != purgedBounds || store.ReadBounds(m.engines[2], 0) != (purge.Bounds{}) {
			t.Fatalf("call %d: the bounds must rise on the replicas, and only there", failAt)
		}
	}
}

// A bucket that exceeds a message is merged in pages, also if the copies' pages end at different hashes, or a page
// fills up between two keys with the same hash. No message holds much more than a page.
func TestMergeOfSeveralPages(t *testing.T) {
	m, value := newMergeOfThree(t), strings.Repeat("x", pageBytes/3)
	m.plan.Buckets[0].Quorum = 0
	const keys = 10
	for i := range uint64(keys) {
		put(t, m.engines[2*min(i%3, 1)], i/2, fmt.Sprint(i), strongValue(5+i, 1, value))
	}
	var largest atomic.Int64
	serve := m.peers[2].link.Serve
	m.peers[2].link.Serve = func(r *peer.Request) {
		largest.Store(max(largest.Load(), int64(len(r.Body))))
		serve(r)
	}
	m.countdown.Store(4) // The first write fails.
	checkError(t, m.mergeBucket(t.Context(), 0), errInjected.Error())
	must(t, m.mergeBucket(t.Context(), 0))
	for i := range uint64(keys) {
		for node, engine := range m.engines[:2] {
			if !hasRecord(t, engine, i/2, fmt.Sprint(i), strongValue(5+i, 1, value)) {
				t.Errorf("node %d lacks key %d", node+1, i)
			}
		}
	}
	if reply := m.network.Traffic().MaxReplySize; reply > pageBytes*3/2 || largest.Load() > pageBytes*3/2 {
		t.Errorf("the largest response has %d bytes, and the largest request %d", reply, largest.Load())
	}
}

// A merge must not treat a record that it cannot decode as absent.
func TestMergeRejectsUndecodableRecords(t *testing.T) {
	m := newMergeOfThree(t)
	put(t, m.engines[1], 1, "e:key", undecodableRecord())
	checkError(t, m.mergeBucket(t.Context(), 0), `key "e:key"`)
	m.peers[2].link.Serve = func(r *peer.Request) { r.Respond((&message{entries: []byte{1}}).encode()) }
	checkError(t, m.mergeBucket(t.Context(), 0), wire.ErrMalformed.Error())
}

// A node merges only its own buckets. It reports an error as an obstacle, and retries until it is stopped.
func TestMergeRetriesAndReportsObstacle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMergeOfThree(t)
		m.network.isPartitioned.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), 2500*time.Millisecond)
		defer cancel()
		checkError(t, m.mergeBuckets(ctx, 1), "deadline exceeded")
		m.checkPhase("retrying the merge of bucket 0")
		if step := m.obstacle(); step == nil || !strings.Contains(step.Text, peer.ErrUnreachable.Error()) {
			t.Errorf("the obstacle is %+v", step)
		}
		time.AfterFunc(time.Second/2, func() { m.network.isPartitioned.Store(false) })
		must(t, m.mergeBuckets(t.Context(), 1))
		m.checkPhase("merging: 1 of 1 buckets")
		if m.obstacle() != nil || m.engines[1].MinBallot(0) == 0 || m.engines[1].MinBallot(1) != 0 {
			t.Errorf("the obstacle %+v remains, or the wrong buckets were merged", m.obstacle())
		}
	})
}
