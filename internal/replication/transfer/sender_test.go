package transfer_test

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/store"
	"unkai/internal/store/storetest"
	"unkai/internal/test/nodetest"
)

// growingCluster is a three-node cluster that a fourth node joins.
type growingCluster struct{ *nodetest.Cluster }

// disablePreferredSender makes every replica transfer buckets without waiting for another.
func (g *growingCluster) disablePreferredSender() {
	for _, n := range g.Nodes {
		next := n.Send
		n.Send = func(ctx context.Context, to kv.NodeID, request []byte) ([]byte, error) {
			response, err := next(ctx, to, request)
			if request[0] == byte(bucketrpc.MsgPending) {
				clear(response)
			}
			return response, err
		}
	}
}

func withGrowingCluster(t *testing.T, keys int, test func(*testing.T, *growingCluster)) {
	synctest.Test(t, func(t *testing.T) {
		g := &growingCluster{nodetest.New(t, 3, 16, func(e store.Engine) store.Engine {
			return &hookedEngine{e, func(kv.Bucket) {}, func(*store.Write) {}}
		})}
		for i := range keys {
			nodetest.RunOps(g.Nodes[0].Coordinator, kv.Op{Kind: kv.Set, Key: key(i), Value: []byte("value")})
		}
		test(t, g)
	})
}

// countDigestRequests counts the MsgLevelDigests requests sent to a node from now on.
func (g *growingCluster) countDigestRequests(target kv.NodeID) *atomic.Int64 {
	count := new(atomic.Int64)
	for _, n := range g.Nodes {
		next := n.Send
		n.Send = func(ctx context.Context, to kv.NodeID, request []byte) ([]byte, error) {
			if to == target && request[0] == byte(bucketrpc.MsgLevelDigests) {
				count.Add(1)
			}
			return next(ctx, to, request)
		}
	}
	return count
}

func key(i int) []byte { return fmt.Appendf(nil, "key%d", i) }

// One replica sends the chosen records unchanged, without rounds.
func TestChosenRecordsAreSentInBulk(t *testing.T) {
	withGrowingCluster(t, 500, func(t *testing.T, g *growingCluster) {
		nodetest.RunOps(g.Nodes[0].Coordinator, kv.Op{Kind: kv.Delete, Key: key(7)})
		g.StartAttach(t)
		digestRequests := g.countDigestRequests(4)
		g.RunMigrators(t, 3*time.Second)
		if n := digestRequests.Load(); int(n) != len(g.MigratingBuckets()) { // later digests come with the last request's response
			t.Errorf("got %d digest requests for %d buckets", n, len(g.MigratingBuckets()))
		}
		if finished := g.CheckTransferred(t); finished != 3 {
			t.Errorf("%d of 3 replicas have transferred everything", finished)
		}
		var sent, rounds, installed int64
		for _, n := range g.Nodes {
			s := &n.Counters
			sent, rounds, installed = sent+s.Sent.Load(), rounds+s.Rounds.Load(), installed+s.Installed.Load()
		}
		stored := int64(0)
		for _, b := range g.MigratingBuckets() {
			for e, err := range g.Nodes[3].Engine.Scan(b) {
				original, _, _ := g.Nodes[0].Local.Get(b, e.Hash, e.Key, nil)
				if err != nil || e.Record.Ballot != original.Record.Ballot || e.Record.Epoch != original.Record.Epoch || e.Record.Tombstone != original.Record.Tombstone {
					t.Errorf("%q: got %+v, want %+v", e.Key, e.Record, original.Record)
				}
				stored++
			}
		}
		if rounds != 0 || sent != stored || installed != stored || stored < 200 {
			t.Errorf("%d records are stored, %d were sent, %d installed, with %d rounds", stored, sent, installed, rounds)
		}
	})
}

// The sender fetches digests again from a receiver whose tree was folded. With coarse digests, one
// differing key would cause rounds for all its neighbors.
func TestCoarseDigestsAreFetchedAgain(t *testing.T) {
	const msgTransfer, msgTransferCompressed = 9, 13
	withGrowingCluster(t, 500, func(t *testing.T, g *growingCluster) {
		g.StartAttach(t)
		digestRequests := g.countDigestRequests(4)
		for _, n := range g.Nodes[:3] {
			b := g.MigratingBuckets()[0]
			if err := n.Local.Trees.RebuildTreeToDepth(t.Context(), b, 6); err != nil {
				t.Fatal(err)
			}
			next := n.Send
			n.Send = func(ctx context.Context, to kv.NodeID, request []byte) ([]byte, error) {
				if to == 4 && (request[0] == msgTransfer || request[0] == msgTransferCompressed) {
					g.Nodes[3].Local.Trees.NeedsRebuild(b) // folds the tree
				}
				return next(ctx, to, request)
			}
		}
		g.RunMigrators(t, 3*time.Second)
		if n := digestRequests.Load(); int(n) != len(g.MigratingBuckets())+1 {
			t.Errorf("got %d digest requests for %d buckets, want one more for the folded tree", n, len(g.MigratingBuckets()))
		}
		if finished := g.CheckTransferred(t); finished != 3 {
			t.Errorf("%d of 3 replicas have transferred everything", finished)
		}
	})
}

// A record that only one replica has accepted must go through a round.
func TestUnchosenRecordIsNotSent(t *testing.T) {
	withGrowingCluster(t, 50, func(t *testing.T, g *growingCluster) {
		old := g.Topology.Load().Epoch
		for i := range 100 {
			g.Accept(t, g.Nodes[i%3], fmt.Sprint("lone", i), "once", 1<<40)
		}
		g.StartAttach(t)
		g.RunMigrators(t, 5*time.Second)
		if finished := g.CheckTransferred(t); finished != 3 {
			t.Errorf("%d of 3 replicas have transferred everything", finished)
		}
		seen := 0
		for i := range 100 {
			r := g.StoredRecord(t, g.Nodes[3], fmt.Sprint("lone", i))
			if r.Ballot != 0 {
				seen++
			}
			if r.Ballot == 1<<40 || r.Ballot != 0 && r.Epoch <= old {
				t.Errorf("lone%d was sent: %+v", i, r)
			}
		}
		if seen == 0 {
			t.Error("none was sent at all")
		}
	})
}

// A record that one replica accepts during the migration is never sent directly, whether it is
// accepted before or after the round that replicates its key.
func TestUnchosenRecordFromMigrationIsNotSent(t *testing.T) {
	withGrowingCluster(t, 50, func(t *testing.T, g *growingCluster) {
		g.StartAttach(t)
		var migratingKeys []string
		for i := range 300 {
			if key := fmt.Sprint("lone", i); slices.Contains(g.MigratingBuckets(), g.NewCall(key).Bucket) {
				migratingKeys = append(migratingKeys, key)
			}
		}
		for i, key := range migratingKeys {
			g.Accept(t, g.Nodes[i%3], key, "once", 1<<40)
		}
		const late = 1 << 60
		var mu sync.Mutex
		accepted := map[string]bool{}
		for _, n := range g.Nodes[:3] {
			ensure := n.EnsureReplicated
			n.EnsureReplicated = func(keys [][]byte) error {
				err := ensure(keys)
				mu.Lock()
				defer mu.Unlock()
				for _, key := range keys {
					if len(accepted) < len(migratingKeys)/4 && !accepted[string(key)] {
						accepted[string(key)] = g.Accept(t, n, string(key), "late", late) == replica.OK
					}
				}
				return err
			}
		}
		var sent, sentLate atomic.Int64
		g.Nodes[3].Engine.(*hookedEngine).onWrite = func(w *store.Write) {
			switch w.Record.Ballot {
			case 1 << 40:
				sent.Add(1)
			case late:
				sentLate.Add(1)
			}
		}
		g.RunMigrators(t, 5*time.Second)
		for i, m := range g.Migrators[:3] {
			if buckets, _ := m.TransferredBuckets(); !slices.Equal(buckets, g.MigratingBuckets()) {
				t.Errorf("node %d has transferred %v", i+1, buckets)
			}
		}
		if n, late := sent.Load(), sentLate.Load(); n > 0 || late > 0 {
			t.Errorf("%d records were sent before the round, and %d after it", n, late)
		}
		seen := 0
		for _, key := range migratingKeys {
			if g.StoredRecord(t, g.Nodes[3], key).Ballot != 0 {
				seen++
			}
		}
		if seen < len(migratingKeys)/2 || len(accepted) == 0 {
			t.Errorf("%d of %d were sent, %d accepted late", seen, len(migratingKeys), len(accepted))
		}
	})
}

// hookedEngine calls a hook before each scan and each write.
type hookedEngine struct {
	store.Engine
	onScan  func(kv.Bucket)
	onWrite func(*store.Write)
}

func (e *hookedEngine) Write(w *store.Write) {
	e.onWrite(w)
	e.Engine.Write(w)
}

func (e *hookedEngine) WriteNew(b kv.Bucket, entries []store.Entry, skipped []int, w *store.Write) []int {
	return storetest.WriteEach(e, b, entries, skipped, w)
}

func (e *hookedEngine) Scan(b kv.Bucket) iter.Seq2[store.Entry, error] {
	e.onScan(b)
	return e.Engine.Scan(b)
}

func (e *hookedEngine) ScanRanges(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.Entry, error] {
	e.onScan(b)
	return e.Engine.ScanRanges(b, ranges)
}

func (e *hookedEngine) ScanHeads(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.HeadEntry, error] {
	return store.OmitValues(e.ScanRanges(b, ranges))
}

// A record that only the sender accepts during a transfer is not sent. A round resolves it before
// the bucket counts as transferred.
func TestRecordAcceptedDuringTransfer(t *testing.T) {
	const late = kv.Ballot(1<<60 + 1)
	var g *growingCluster
	var mu sync.Mutex
	wrote := map[kv.Bucket]int{}
	write := func(t *testing.T, n *nodetest.Node, b kv.Bucket) {
		mu.Lock()
		defer mu.Unlock()
		if wrote[b] > 0 {
			return
		}
		for i := range 300 {
			if key := fmt.Sprint("key", i); g.NewCall(key).Bucket == b {
				g.Accept(t, n, key, "new", late)
				wrote[b]++
			}
		}
	}
	withGrowingCluster(t, 300, func(t *testing.T, all *growingCluster) {
		g = all
		g.StartAttach(t)
		for _, n := range g.Nodes[:3] {
			n.Engine.(*hookedEngine).onScan = func(b kv.Bucket) { write(t, n, b) }
		}
		g.Nodes[3].Engine.(*hookedEngine).onWrite = func(w *store.Write) {
			if w.Record.Ballot == late {
				t.Errorf("%q was sent", w.Key)
			}
		}
		g.RunMigrators(t, 10*time.Second)
		if finished := g.CheckTransferred(t); finished != 3 || len(wrote) != len(g.MigratingBuckets()) {
			t.Errorf("%d of 3 replicas have transferred everything, and something was written in %d of %d buckets", finished, len(wrote), len(g.MigratingBuckets()))
		}
	})
}

func TestPauseAndResumeTransfer(t *testing.T) {
	withGrowingCluster(t, 300, func(t *testing.T, g *growingCluster) {
		g.StartAttach(t)
		var once sync.Once
		for _, n := range g.Nodes[:3] {
			n.Engine.(*hookedEngine).onScan = func(kv.Bucket) {
				once.Do(func() {
					top, err := g.Topology.Load().PauseJob(1)
					if err != nil {
						t.Error(err)
					}
					g.SetTopology(t, top)
				})
			}
		}
		g.RunMigrators(t, 3*time.Second)
		for i, m := range g.Migrators[:3] {
			if buckets, _ := m.TransferredBuckets(); len(buckets) > 0 {
				t.Errorf("node %d has transferred %v for a paused job", i+1, buckets)
			}
		}
		top, err := g.Topology.Load().ResumeJob(2)
		if err != nil {
			t.Fatal(err)
		}
		g.SetTopology(t, top)
		g.RunMigrators(t, 3*time.Second)
		if finished := g.CheckTransferred(t); finished != 3 {
			t.Errorf("%d of 3 replicas have transferred everything", finished)
		}
	})
}

// stalledEngine completes no write until releaseWrites is called.
type stalledEngine struct {
	store.Engine
	mu       sync.Mutex
	released bool
	pending  []func()
}

type stalledCallback struct {
	e    *stalledEngine
	done store.WriteCallback
}

func (d stalledCallback) WriteDone(w *store.Write) {
	d.e.mu.Lock()
	defer d.e.mu.Unlock()
	w.Callback = d.done
	if d.e.released {
		d.done.WriteDone(w)
		return
	}
	d.e.pending = append(d.e.pending, func() { d.done.WriteDone(w) })
}

func (e *stalledEngine) Write(w *store.Write) {
	w.Callback = stalledCallback{e, w.Callback}
	e.Engine.Write(w)
}

func (e *stalledEngine) WriteNew(b kv.Bucket, entries []store.Entry, skipped []int, w *store.Write) []int {
	return storetest.WriteEach(e, b, entries, skipped, w)
}
func (e *stalledEngine) Barrier(w *store.Write) {
	w.Callback = stalledCallback{e, w.Callback}
	e.Engine.Barrier(w)
}

func (e *stalledEngine) releaseWrites() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.released = true
	for _, f := range e.pending {
		f()
	}
}

func TestTransferWaitsForDurability(t *testing.T) {
	withGrowingCluster(t, 300, func(t *testing.T, g *growingCluster) {
		disk := &stalledEngine{}
		g.WrapEngine = func(e store.Engine) store.Engine { disk.Engine = e; return disk }
		g.StartAttach(t)
		g.disablePreferredSender()
		go func() {
			time.Sleep(5 * time.Second)
			for i, m := range g.Migrators[:3] {
				if buckets, _ := m.TransferredBuckets(); len(buckets) > 0 {
					t.Errorf("node %d has transferred %v before the receiver synced", i+1, buckets)
				}
			}
			disk.releaseWrites()
		}()
		g.RunMigrators(t, 10*time.Second)
		if finished := g.CheckTransferred(t); finished != 3 {
			t.Errorf("%d of 3 replicas have transferred everything", finished)
		}
	})
}

// The digests in the last request's response wait for an fsync, because they may cover other writes.
func TestDigestsWaitForDurability(t *testing.T) {
	withGrowingCluster(t, 300, func(t *testing.T, g *growingCluster) {
		disk := &stalledEngine{}
		g.WrapEngine = func(e store.Engine) store.Engine { disk.Engine = e; return stalledBarrierEngine{disk} }
		g.StartAttach(t)
		g.disablePreferredSender()
		go func() {
			time.Sleep(5 * time.Second)
			for i, m := range g.Migrators[:3] {
				if buckets, _ := m.TransferredBuckets(); len(buckets) > 0 {
					t.Errorf("node %d has transferred %v before the receiver's digests were durable", i+1, buckets)
				}
			}
			disk.releaseWrites()
		}()
		g.RunMigrators(t, 10*time.Second)
		if finished := g.CheckTransferred(t); finished != 3 {
			t.Errorf("%d of 3 replicas have transferred everything", finished)
		}
	})
}

// stalledBarrierEngine stalls barriers but completes writes immediately.
type stalledBarrierEngine struct{ *stalledEngine }

func (e stalledBarrierEngine) Write(w *store.Write) { e.Engine.Write(w) }

// corruptEngine reports one key as corrupt in scans and snapshots.
type corruptEngine struct {
	store.Engine
	key string
}

func (e *corruptEngine) Scan(b kv.Bucket) iter.Seq2[store.Entry, error] {
	return e.injectCorruption(e.Engine.Scan(b))
}

func (e *corruptEngine) ScanRanges(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.Entry, error] {
	return e.injectCorruption(e.Engine.ScanRanges(b, ranges))
}

func (e *corruptEngine) ScanHeads(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.HeadEntry, error] {
	return store.OmitValues(e.ScanRanges(b, ranges))
}

func (e *corruptEngine) Snapshot(b kv.Bucket) (store.Snapshot, error) {
	s, err := e.Engine.Snapshot(b)
	return corruptSnapshot{s, e}, err
}

type corruptSnapshot struct {
	store.Snapshot
	e *corruptEngine
}

func (s corruptSnapshot) All() iter.Seq2[store.Entry, error] {
	return s.e.injectCorruption(s.Snapshot.All())
}

func (e *corruptEngine) injectCorruption(all iter.Seq2[store.Entry, error]) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		for t, err := range all {
			if e.key != "" && string(t.Key) == e.key {
				t.Record, err = store.Record{}, store.ErrCorrupt
			}
			if !yield(t, err) {
				return
			}
		}
	}
}

// A replica whose tree skipped a corrupt record does not report the bucket as transferred, although
// its digests match the others.
func TestBucketWithCorruptRecordIsNotTransferred(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &growingCluster{nodetest.New(t, 3, 16, func(e store.Engine) store.Engine { return &corruptEngine{Engine: e} })}
		for i := range 200 {
			nodetest.RunOps(g.Nodes[0].Coordinator, kv.Op{Kind: kv.Set, Key: key(i), Value: []byte("value")})
		}
		g.StartAttach(t)
		lone := 0
		for !slices.Contains(g.MigratingBuckets(), g.NewCall(fmt.Sprint("lone", lone)).Bucket) {
			lone++
		}
		name := fmt.Sprint("lone", lone)
		b := g.NewCall(name).Bucket
		for _, n := range g.Nodes[:3] {
			n.Engine.(*corruptEngine).key = name
		}
		g.Accept(t, g.Nodes[2], name, "once", 1<<40)
		for _, n := range g.Nodes[:3] {
			if err := n.Local.Trees.RebuildTree(t.Context(), b); err != nil {
				t.Fatal(err)
			}
		}
		g.RunMigrators(t, 5*time.Second)
		for i, m := range g.Migrators[:3] {
			if buckets, _ := m.TransferredBuckets(); slices.Contains(buckets, b) != (i < 2) || len(buckets) < len(g.MigratingBuckets())-1 {
				t.Errorf("node %d has transferred %v; bucket %d has a corrupt record: %v", i+1, buckets, b, i == 2)
			}
		}
	})
}
