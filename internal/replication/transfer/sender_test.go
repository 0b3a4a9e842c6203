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

	"unkai"
	"unkai/internal/datapath/replica"
	"unkai/internal/nodetest"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/store"
)

// growing is a cluster of three that a fourth node joins.
type growing struct{ *nodetest.Cluster }

// nobodyWaits has all replicas look for themselves, whatever the others are about to send.
func (g *growing) nobodyWaits() {
	for _, n := range g.Nodes {
		ask := n.Send
		n.Send = func(ctx context.Context, to unkai.NodeID, q []byte) ([]byte, error) {
			a, err := ask(ctx, to, q)
			if q[0] == byte(bucketrpc.MsgPending) {
				clear(a)
			}
			return a, err
		}
	}
}

func grow(t *testing.T, keys int, test func(*testing.T, *growing)) {
	synctest.Test(t, func(t *testing.T) {
		g := &growing{nodetest.New(t, 3, 16, func(e store.Engine) store.Engine {
			return &scanned{e, func(unkai.Bucket) {}, func(*store.Write) {}}
		})}
		for i := range keys {
			nodetest.RunOps(g.Nodes[0].Coordinator, unkai.Op{Kind: unkai.Set, Key: key(i), Value: []byte("value")})
		}
		test(t, g)
	})
}

// surveys counts how often a node is asked for the sums of one bucket from now on.
func (g *growing) surveys(of unkai.NodeID) *atomic.Int64 {
	count := new(atomic.Int64)
	for _, n := range g.Nodes {
		ask := n.Send
		n.Send = func(ctx context.Context, to unkai.NodeID, q []byte) ([]byte, error) {
			if to == of && q[0] == byte(bucketrpc.MsgLevelDigests) {
				count.Add(1)
			}
			return ask(ctx, to, q)
		}
	}
	return count
}

func key(i int) []byte { return fmt.Appendf(nil, "key%d", i) }

// What is chosen is sent as it is, without a round, and by one replica only.
func TestWhatIsChosenIsSentInBulk(t *testing.T) {
	grow(t, 500, func(t *testing.T, g *growing) {
		nodetest.RunOps(g.Nodes[0].Coordinator, unkai.Op{Kind: unkai.Delete, Key: key(7)})
		g.StartAttach(t)
		surveys := g.surveys(4)
		g.RunMigrators(t, 3*time.Second)
		if n := surveys.Load(); int(n) != len(g.MigratingBuckets()) { // the rest comes with the last answer
			t.Errorf("the joining node was asked for its sums %d times, for %d buckets", n, len(g.MigratingBuckets()))
		}
		if said := g.CheckTransferred(t); said != 3 {
			t.Errorf("%d of 3 replicas have transferred everything", said)
		}
		var sent, rounds, installed int64
		for _, n := range g.Nodes {
			s := &n.Counters
			sent, rounds, installed = sent+s.Sent.Load(), rounds+s.Rounds.Load(), installed+s.Installed.Load()
		}
		held := int64(0)
		for _, b := range g.MigratingBuckets() {
			for e, err := range g.Nodes[3].Engine.Scan(b) {
				was, _, _ := g.Nodes[0].Local.Get(b, e.Hash, e.Key, nil)
				if err != nil || e.Record.Ballot != was.Record.Ballot || e.Record.Epoch != was.Record.Epoch || e.Record.Tombstone != was.Record.Tombstone {
					t.Errorf("%q is %+v, and was %+v", e.Key, e.Record, was.Record)
				}
				held++
			}
		}
		if rounds != 0 || sent != held || installed != held || held < 200 {
			t.Errorf("%d records are held, %d were sent, %d installed, with %d rounds", held, sent, installed, rounds)
		}
	})
}

// A joining replica whose tree was folded when it held little is asked again for the sums:
// in coarse ones the keys that differ would take all that are near them with them.
func TestCoarseSumsAreAskedForAgain(t *testing.T) {
	const send, packed = 9, 13
	grow(t, 500, func(t *testing.T, g *growing) {
		g.StartAttach(t)
		surveys := g.surveys(4)
		for _, n := range g.Nodes[:3] {
			b := g.MigratingBuckets()[0]
			if err := n.Local.RebuildTreeToDepth(t.Context(), b, 6); err != nil {
				t.Fatal(err)
			}
			ask := n.Send
			n.Send = func(ctx context.Context, to unkai.NodeID, q []byte) ([]byte, error) {
				if to == 4 && (q[0] == send || q[0] == packed) {
					g.Nodes[3].Local.NeedsRebuild(b) // which folds it
				}
				return ask(ctx, to, q)
			}
		}
		g.RunMigrators(t, 3*time.Second)
		if n := surveys.Load(); int(n) != len(g.MigratingBuckets())+1 {
			t.Errorf("the joining node was asked for its sums %d times, for %d buckets, one of them folded", n, len(g.MigratingBuckets()))
		}
		if said := g.CheckTransferred(t); said != 3 {
			t.Errorf("%d of 3 replicas have transferred everything", said)
		}
	})
}

// A record that only one replica has accepted is not sent: only a round can tell
// what becomes of it.
func TestWhatIsNotChosenIsNotSent(t *testing.T) {
	grow(t, 50, func(t *testing.T, g *growing) {
		old := g.Topology.Load().Epoch
		for i := range 100 {
			g.Accept(t, g.Nodes[i%3], fmt.Sprint("lone", i), "once", 1<<40)
		}
		g.StartAttach(t)
		g.RunMigrators(t, 5*time.Second)
		if said := g.CheckTransferred(t); said != 3 {
			t.Errorf("%d of 3 replicas have transferred everything", said)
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

// Nor is one that a replica alone has accepted since the bucket set out, neither before the
// round by which the newcomer is sent it, which gives it another ballot, nor after it.
func TestWhatIsOneReplicasAloneIsNotSent(t *testing.T) {
	grow(t, 50, func(t *testing.T, g *growing) {
		g.StartAttach(t)
		var on []string // their way
		for i := range 300 {
			if key := fmt.Sprint("lone", i); slices.Contains(g.MigratingBuckets(), g.NewCall(key).Bucket) {
				on = append(on, key)
			}
		}
		for i, key := range on {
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
					if len(accepted) < len(on)/4 && !accepted[string(key)] {
						accepted[string(key)] = g.Accept(t, n, string(key), "late", late) == replica.OK
					}
				}
				return err
			}
		}
		var sent, sentLate atomic.Int64
		g.Nodes[3].Engine.(*scanned).write = func(w *store.Write) {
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
		for _, key := range on {
			if g.StoredRecord(t, g.Nodes[3], key).Ballot != 0 {
				seen++
			}
		}
		if seen < len(on)/2 || len(accepted) == 0 {
			t.Errorf("%d of %d were sent, %d accepted late", seen, len(on), len(accepted))
		}
	})
}

// scanned is an engine that has something done before a bucket is gone through, and
// before a record is written.
type scanned struct {
	store.Engine
	before func(unkai.Bucket)
	write  func(*store.Write)
}

func (e *scanned) Write(w *store.Write) {
	e.write(w)
	e.Engine.Write(w)
}

func (e *scanned) Scan(b unkai.Bucket) iter.Seq2[store.Entry, error] {
	e.before(b)
	return e.Engine.Scan(b)
}

// What a replica accepts alone while it sends a bucket is not sent, and a round
// has told what becomes of it before the replica says that it has transferred the bucket.
func TestWrittenDuringTheCopy(t *testing.T) {
	const late = unkai.Ballot(1<<60 + 1)
	var g *growing
	var mu sync.Mutex
	wrote := map[unkai.Bucket]int{}
	write := func(t *testing.T, n *nodetest.Node, b unkai.Bucket) {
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
	grow(t, 300, func(t *testing.T, all *growing) {
		g = all
		g.StartAttach(t)
		for _, n := range g.Nodes[:3] {
			n.Engine.(*scanned).before = func(b unkai.Bucket) { write(t, n, b) }
		}
		g.Nodes[3].Engine.(*scanned).write = func(w *store.Write) {
			if w.Record.Ballot == late {
				t.Errorf("%q was sent", w.Key)
			}
		}
		g.RunMigrators(t, 10*time.Second)
		if said := g.CheckTransferred(t); said != 3 || len(wrote) != len(g.MigratingBuckets()) {
			t.Errorf("%d of 3 replicas have transferred everything, and something was written in %d of %d buckets", said, len(wrote), len(g.MigratingBuckets()))
		}
	})
}

// A job that is paused while buckets are sent stops that, and goes on later.
func TestPauseStopsTheCopy(t *testing.T) {
	grow(t, 300, func(t *testing.T, g *growing) {
		g.StartAttach(t)
		var once sync.Once
		for _, n := range g.Nodes[:3] {
			n.Engine.(*scanned).before = func(unkai.Bucket) {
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
		if said := g.CheckTransferred(t); said != 3 {
			t.Errorf("%d of 3 replicas have transferred everything", said)
		}
	})
}

// slow is an engine that makes nothing durable until it is told to.
type slow struct {
	store.Engine
	mu   sync.Mutex
	told bool
	held []func()
}

type slowDone struct {
	e    *slow
	done store.WriteCallback
}

func (d slowDone) WriteDone(w *store.Write) {
	d.e.mu.Lock()
	defer d.e.mu.Unlock()
	w.Callback = d.done
	if d.e.told {
		d.done.WriteDone(w)
		return
	}
	d.e.held = append(d.e.held, func() { d.done.WriteDone(w) })
}

func (e *slow) Write(w *store.Write)   { w.Callback = slowDone{e, w.Callback}; e.Engine.Write(w) }
func (e *slow) Barrier(w *store.Write) { w.Callback = slowDone{e, w.Callback}; e.Engine.Barrier(w) }

func (e *slow) sync() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.told = true
	for _, f := range e.held {
		f()
	}
}

// Nobody says that a bucket is transferred while what was sent is not durable.
func TestNothingIsTransferredBeforeItIsDurable(t *testing.T) {
	grow(t, 300, func(t *testing.T, g *growing) {
		disk := &slow{}
		g.WrapEngine = func(e store.Engine) store.Engine { disk.Engine = e; return disk }
		g.StartAttach(t)
		g.nobodyWaits()
		go func() {
			time.Sleep(5 * time.Second)
			for i, m := range g.Migrators[:3] {
				if buckets, _ := m.TransferredBuckets(); len(buckets) > 0 {
					t.Errorf("node %d has transferred %v, and the joining replica's disk has done nothing", i+1, buckets)
				}
			}
			disk.sync()
		}()
		g.RunMigrators(t, 10*time.Second)
		if said := g.CheckTransferred(t); said != 3 {
			t.Errorf("%d of 3 replicas have transferred everything", said)
		}
	})
}

// The sums that come with the last answer are told when they are durable: they may have
// something that others have written.
func TestSumsWaitForTheDisk(t *testing.T) {
	grow(t, 300, func(t *testing.T, g *growing) {
		disk := &slow{}
		g.WrapEngine = func(e store.Engine) store.Engine { disk.Engine = e; return onlyBarriers{disk} }
		g.StartAttach(t)
		g.nobodyWaits()
		go func() {
			time.Sleep(5 * time.Second)
			for i, m := range g.Migrators[:3] {
				if buckets, _ := m.TransferredBuckets(); len(buckets) > 0 {
					t.Errorf("node %d has transferred %v, and the joining replica may lose what its sums tell of", i+1, buckets)
				}
			}
			disk.sync()
		}()
		g.RunMigrators(t, 10*time.Second)
		if said := g.CheckTransferred(t); said != 3 {
			t.Errorf("%d of 3 replicas have transferred everything", said)
		}
	})
}

// onlyBarriers is a slow engine on which what is written by itself is durable at once.
type onlyBarriers struct{ *slow }

func (e onlyBarriers) Write(w *store.Write) { e.Engine.Write(w) }

// torn is an engine in which one record is damaged when the bucket is gone through.
type torn struct {
	store.Engine
	key string
}

func (e *torn) Scan(b unkai.Bucket) iter.Seq2[store.Entry, error] { return e.tear(e.Engine.Scan(b)) }

func (e *torn) Snapshot(b unkai.Bucket) (store.Snapshot, error) {
	s, err := e.Engine.Snapshot(b)
	return tornSnapshot{s, e}, err
}

type tornSnapshot struct {
	store.Snapshot
	e *torn
}

func (s tornSnapshot) All() iter.Seq2[store.Entry, error] { return s.e.tear(s.Snapshot.All()) }

func (e *torn) tear(all iter.Seq2[store.Entry, error]) iter.Seq2[store.Entry, error] {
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

// A replica in which a record was damaged already when it was counted does not say that
// it has transferred the bucket, although its sums are those of the others.
func TestWhatWasDamagedBeforeIsNotTransferred(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &growing{nodetest.New(t, 3, 16, func(e store.Engine) store.Engine { return &torn{Engine: e} })}
		for i := range 200 {
			nodetest.RunOps(g.Nodes[0].Coordinator, unkai.Op{Kind: unkai.Set, Key: key(i), Value: []byte("value")})
		}
		g.StartAttach(t)
		lone := 0
		for !slices.Contains(g.MigratingBuckets(), g.NewCall(fmt.Sprint("lone", lone)).Bucket) {
			lone++
		}
		name := fmt.Sprint("lone", lone)
		b := g.NewCall(name).Bucket
		for _, n := range g.Nodes[:3] {
			n.Engine.(*torn).key = name
		}
		g.Accept(t, g.Nodes[2], name, "once", 1<<40)
		for _, n := range g.Nodes[:3] {
			if err := n.Local.RebuildTree(t.Context(), b); err != nil {
				t.Fatal(err)
			}
		}
		g.RunMigrators(t, 5*time.Second)
		for i, m := range g.Migrators[:3] {
			if buckets, _ := m.TransferredBuckets(); slices.Contains(buckets, b) != (i < 2) || len(buckets) < len(g.MigratingBuckets())-1 {
				t.Errorf("node %d has transferred %v; in bucket %d it has a damaged record: %v", i+1, buckets, b, i == 2)
			}
		}
	})
}
