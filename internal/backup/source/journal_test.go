package source_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"math/rand/v2"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/backup"
	"unkai/internal/backup/source"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/nodetest"
	"unkai/internal/store"
	"unkai/internal/testenv"
)

// world is a cluster of this release with a model of what it holds.
type world struct {
	*nodetest.Cluster
	t    *testing.T
	rng  *rand.Rand
	now  map[string]unkai.Item
	read atomic.Int64 // records, of all nodes
	// during is called with each question, and scanned with each bucket that is scanned; nil: nothing
	// happens meanwhile.
	during  func()
	scanned func(unkai.Bucket)
	again   bool // the next runs are as the command does them
}

func newWorld(t *testing.T, seed uint64) *world {
	w := &world{t: t, rng: rand.New(rand.NewPCG(seed, 1)), now: map[string]unkai.Item{}}
	w.Cluster = nodetest.New(t, 3, 16, func(e store.Engine) store.Engine { return &reads{e, w} })
	w.set(w.Topology.Load().RaiseFeatureLevel(topology.MaxFeatureLevel))
	return w
}

func (w *world) set(top topology.Topology, err error) {
	if err != nil {
		w.t.Fatal(err)
	}
	w.SetTopology(w.t, top)
}

// reads counts the records that are read.
type reads struct {
	store.Engine
	*world
}

func (r *reads) Get(b unkai.Bucket, hash uint64, key, dst []byte, a store.AccessTime) (store.ReadResult, []byte, error) {
	r.read.Add(1)
	return r.Engine.Get(b, hash, key, dst, a)
}

func (r *reads) ScanRanges(b unkai.Bucket, ranges []store.HashRange) iter.Seq2[store.Entry, error] {
	if r.scanned != nil {
		r.scanned(b)
	}
	return func(yield func(store.Entry, error) bool) {
		for e, err := range store.ScanRanges(r.Engine, b, ranges) {
			if r.read.Add(1); !yield(e, err) {
				return
			}
		}
	}
}

// save brings a directory up to date, and gives how many keys that took.
func (w *world) save(path string) int64 {
	w.t.Helper()
	to, err := backup.Open(path, true)
	if err != nil {
		w.t.Fatal(err)
	}
	top := w.Topology.Load()
	source := &backup.Source{Cluster: fmt.Sprintf("%016x", top.ClusterID), Parts: backup.PartCount(top.Buckets), Nodes: []string{"0", "1", "2"}, RetryTimeout: time.Minute, Send: func(ctx context.Context, node string, q *backup.Request) (io.ReadCloser, error) {
		path, body, err := q.Encode()
		if err != nil {
			return nil, err
		}
		u, err := url.Parse(path)
		if err != nil {
			return nil, err
		}
		asked, err := backup.DecodeRequest(u.Query(), bytes.NewReader(body))
		if err != nil {
			return nil, err
		}
		if w.during != nil {
			w.during()
		}
		var b bytes.Buffer
		err = (&source.Server{Lister: w.Nodes[node[0]-'0'].Lister}).WritePart(ctx, &asked, &b)
		return io.NopCloser(&b), err
	}}
	run := &backup.Updater{Source: source, Dir: to, Workers: 1}
	save := run.UpdateOnce
	if w.again {
		save = run.Update
	}
	if err := errors.Join(save(w.t.Context()), to.Close()); err != nil {
		w.t.Fatal(err)
	}
	_, _, keys, _ := run.Progress()
	return keys
}

// check compares a directory with the model.
func (w *world) check(path string) {
	w.t.Helper()
	d, err := backup.Open(path, false)
	if err != nil {
		w.t.Fatal(err)
	}
	all := d.NewIterator()
	has := map[string]bool{}
	for {
		k, err := all.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			w.t.Fatal(err)
		}
		if has[string(k.Key)] {
			w.t.Errorf("%s has %s twice", path, k.Key)
		}
		has[string(k.Key)] = true
		is, expired := w.now[string(k.Key)], k.Item.Expiry != 0 && k.Item.Expiry <= w.Now.Load()
		if !expired && (string(is.Value) != string(k.Item.Value) || is.Expiry != k.Item.Expiry) {
			w.t.Errorf("%s has %s as %q, want %q", path, k.Key, k.Item.Value, is.Value)
		}
	}
	for key, it := range w.now {
		if !has[key] && (it.Expiry == 0 || it.Expiry > w.Now.Load()) {
			w.t.Errorf("%s lacks %s", path, key)
		}
	}
}

func (w *world) change() {
	key := fmt.Sprintf("%c:%d", 'a'+rune(w.rng.IntN(3)), w.rng.IntN(200))
	op := unkai.Op{Kind: unkai.Set, Key: []byte(key), Value: fmt.Append(nil, w.rng.Uint32())}
	switch w.rng.IntN(6) {
	case 0, 1:
		op = unkai.Op{Kind: unkai.Delete, Key: op.Key}
		delete(w.now, key)
	case 2:
		op.Expiry = w.Now.Load() + int64(w.rng.IntN(100))
	}
	b := unkai.Batch{Ops: []unkai.Op{op}}
	w.Nodes[0].Lister.RunBatch(&b)
	if s := b.Results[0].Status; s != unkai.OK && s != unkai.Miss {
		w.t.Fatalf("%v of %q: %+v", op.Kind, key, b.Results[0])
	}
	if op.Kind == unkai.Set {
		w.now[key] = unkai.Item{Value: op.Value, Expiry: op.Expiry}
	}
}

// repair has replicas compare for a while what they hold, and forget what was deleted.
func (w *world) repair() {
	ctx, cancel := context.WithCancel(w.t.Context())
	var all sync.WaitGroup
	for _, n := range w.Nodes {
		all.Go(func() { n.Run(ctx) })
	}
	time.Sleep(20 * time.Second)
	for _, n := range w.Nodes {
		s := replica.Sweeper{Replica: n.Local, CheckPurge: n.CanPurge, Now: w.Now.Load, Expire: func(keys [][]byte) {
			for _, k := range keys {
				b := unkai.Batch{Ops: []unkai.Op{{Key: k}}}
				n.Lister.RunBatch(&b)
			}
		}}
		for b := range w.Topology.Load().Buckets {
			if err := s.Sweep(ctx, unkai.Bucket(b)); err != nil {
				w.t.Error(err)
			}
		}
	}
	cancel()
	all.Wait()
}

// Two directories that are brought up to date again and again have what the cluster has, whatever is
// written meanwhile, deleted, forgotten, expires, is missed by a replica, or moves to another one.
func TestDirectoriesFollow(t *testing.T) {
	for seed := range testenv.ByTier[uint64](2, 4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, seed)
				dirs := []string{filepath.Join(t.TempDir(), "a"), filepath.Join(t.TempDir(), "b")}
				for range 600 {
					w.change()
				}
				w.RebuildTrees(t)
				for round := range 12 {
					for range w.rng.IntN(30) {
						w.change()
					}
					for _, n := range w.Nodes {
						n.DropsReplicaCalls.Store(false)
					}
					switch w.rng.IntN(5) {
					case 0:
						w.Restart(t, w.rng.IntN(3))
						if w.rng.IntN(2) == 0 {
							w.RebuildTrees(t)
						}
					case 1:
						w.Nodes[w.rng.IntN(3)].DropsReplicaCalls.Store(true)
					case 2:
						w.repair()
					case 3:
						w.RebuildTrees(t)
					}
					w.Now.Add(int64(w.rng.IntN(30)))
					dir := dirs[w.rng.IntN(2)]
					w.during = func() {
						for range w.rng.IntN(3) {
							w.change()
						}
					}
					w.save(dir)
					w.during = nil
					w.save(dir)
					if w.check(dir); t.Failed() {
						t.Fatalf("round %d", round)
					}
				}
			})
		})
	}
}

// Of thousands of keys only those are read that have changed, whichever node is asked.
func TestOnlyChangesAreRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, dir := newWorld(t, 1), filepath.Join(t.TempDir(), "backup")
		const all, changes = 10_000, 100
		ballot := unkai.Ballot(0)
		set := func(i int, value string) {
			ballot += 1 << 20
			for _, n := range w.Nodes {
				w.Accept(t, n, fmt.Sprint("key", i), value, ballot)
			}
			if w.now[fmt.Sprint("key", i)] = (unkai.Item{Value: []byte(value)}); value == "" {
				delete(w.now, fmt.Sprint("key", i))
			}
		}
		for i := range all {
			set(i, "value")
		}
		w.RebuildTrees(t)
		w.again = true
		w.save(dir)
		for range 5 {
			for i := range changes {
				set(w.rng.IntN(all+all/10), []string{"new", ""}[i%2])
			}
			w.read.Store(0)
			keys := w.save(dir)
			if n := w.read.Load(); n > changes || keys > changes/2 {
				t.Errorf("%d records are read, and %d keys, for %d changes", n, keys, changes)
			}
			w.check(dir)
		}
	})
}

// A key that is written while a bucket is listed, and deleted and forgotten before the next run, leaves the
// sums as they were. It goes from the directory all the same, also if a copy of that, which nodes take for
// the same one, was brought up to date in between.
func TestWhatCameAndWentIsNotKept(t *testing.T) {
	t.Run("noted", func(t *testing.T) { cameAndWent(t, false, false) })
	t.Run("copied", func(t *testing.T) { cameAndWent(t, true, false) })
	t.Run("forgotten", func(t *testing.T) { cameAndWent(t, false, true) }) // by all nodes
}

func cameAndWent(t *testing.T, copied, forgotten bool) {
	w, dir, other := newWorld(t, 1), filepath.Join(t.TempDir(), "backup"), filepath.Join(t.TempDir(), "copy")
	set := func(key, value string, ballot unkai.Ballot) {
		for _, n := range w.Nodes {
			w.Accept(t, n, key, value, ballot<<20)
		}
	}
	for i := range 1000 {
		key := fmt.Sprint("key", i)
		set(key, "value", 1)
		w.now[key] = unkai.Item{Value: []byte("value")}
	}
	w.RebuildTrees(t)
	for _, n := range w.Nodes { // so many parts are read that each is listed
		n.Lister.ActiveBackupParts.Add(100)
	}
	var scans atomic.Int32
	bucket := w.NewCall("late").Bucket
	if copied {
		w.save(dir)
		// Without its file the part is listed again.
		if err := errors.Join(os.CopyFS(other, os.DirFS(dir)), os.Remove(filepath.Join(dir, fmt.Sprintf("part-%05d.00001", bucket)))); err != nil {
			t.Fatal(err)
		}
	}
	w.scanned = func(b unkai.Bucket) {
		if b == bucket && scans.Add(1) == 2 { // the first has counted it
			set("late", "value", 2)
		}
	}
	w.again = forgotten
	w.save(dir)
	w.scanned = nil
	if copied {
		w.save(other)
	}
	set("late", "", 3)
	for _, n := range w.Nodes {
		s := replica.Sweeper{Replica: n.Local, Now: w.Now.Load, CheckPurge: func(_ context.Context, _ unkai.Bucket, gone []replica.Tombstone) []replica.PurgeBlocker {
			return make([]replica.PurgeBlocker, len(gone))
		}}
		if err := s.Sweep(t.Context(), bucket); err != nil {
			t.Fatal(err)
		}
		if r := w.StoredRecord(t, n, "late"); r.Ballot != 0 {
			t.Fatalf("it is not forgotten: %+v", r)
		}
	}
	for i := range w.Nodes {
		if forgotten {
			w.Restart(t, i)
		}
	}
	w.RebuildTrees(t)
	w.save(dir)
	w.check(dir)
}
