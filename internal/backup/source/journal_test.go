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
	"unkai/internal/datapath/sweep"
	"unkai/internal/store"
	"unkai/internal/test/nodetest"
	"unkai/internal/test/testenv"
)

// modelCluster is a cluster at the highest feature level, together with a model of its contents.
type modelCluster struct {
	*nodetest.Cluster
	t           *testing.T
	rng         *rand.Rand
	model       map[string]unkai.Item
	recordsRead atomic.Int64 // by all nodes
	// onRequest and onScan, if set, are called for each backup request and each bucket scan.
	onRequest  func()
	onScan     func(unkai.Bucket)
	secondPass bool // use Update, as the backup command does
}

func newModelCluster(t *testing.T, seed uint64) *modelCluster {
	w := &modelCluster{t: t, rng: rand.New(rand.NewPCG(seed, 1)), model: map[string]unkai.Item{}}
	w.Cluster = nodetest.New(t, 3, 16, func(e store.Engine) store.Engine { return &countingEngine{e, w} })
	w.mustSetTopology(w.Topology.Load().RaiseFeatureLevel(topology.MaxFeatureLevel))
	return w
}

func (w *modelCluster) mustSetTopology(top topology.Topology, err error) {
	if err != nil {
		w.t.Fatal(err)
	}
	w.SetTopology(w.t, top)
}

// disableBuffering makes the nodes list each part after its digest scan, as they do for large buckets.
func (w *modelCluster) disableBuffering() {
	for _, n := range w.Nodes {
		n.Lister.ActiveBackupParts.Add(100)
	}
}

// countingEngine counts the records that are read.
type countingEngine struct {
	store.Engine
	*modelCluster
}

func (r *countingEngine) Get(b unkai.Bucket, hash uint64, key, dst []byte, a store.AccessTime) (store.ReadResult, []byte, error) {
	r.recordsRead.Add(1)
	return r.Engine.Get(b, hash, key, dst, a)
}

func (r *countingEngine) ScanRanges(b unkai.Bucket, ranges []store.HashRange) iter.Seq2[store.Entry, error] {
	if r.onScan != nil {
		r.onScan(b)
	}
	return func(yield func(store.Entry, error) bool) {
		for e, err := range r.Engine.ScanRanges(b, ranges) {
			if r.recordsRead.Add(1); !yield(e, err) {
				return
			}
		}
	}
}

func (r *countingEngine) ScanHeads(b unkai.Bucket, ranges []store.HashRange) iter.Seq2[store.HeadEntry, error] {
	return store.OmitValues(r.ScanRanges(b, ranges))
}

// backUp updates a directory, and returns the number of keys read.
func (w *modelCluster) backUp(path string) int64 {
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
		decoded, err := backup.DecodeRequest(u.Query(), bytes.NewReader(body))
		if err != nil {
			return nil, err
		}
		if w.onRequest != nil {
			w.onRequest()
		}
		var b bytes.Buffer
		err = (&source.Server{Lister: w.Nodes[node[0]-'0'].Lister}).WritePart(ctx, &decoded, &b)
		return io.NopCloser(&b), err
	}}
	run := &backup.Updater{Source: source, Dir: to, Workers: 1}
	save := run.UpdateOnce
	if w.secondPass {
		save = run.Update
	}
	if err := errors.Join(save(w.t.Context()), to.Close()); err != nil {
		w.t.Fatal(err)
	}
	_, _, keys, _ := run.Progress()
	return keys
}

// checkBackup compares a directory with the model.
func (w *modelCluster) checkBackup(path string) {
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
		want, expired := w.model[string(k.Key)], k.Item.Expiry != 0 && k.Item.Expiry <= w.Now.Load()
		if !expired && (string(want.Value) != string(k.Item.Value) || want.Expiry != k.Item.Expiry) {
			w.t.Errorf("%s has %s as %q, want %q", path, k.Key, k.Item.Value, want.Value)
		}
	}
	for key, it := range w.model {
		if !has[key] && (it.Expiry == 0 || it.Expiry > w.Now.Load()) {
			w.t.Errorf("%s lacks %s", path, key)
		}
	}
}

func (w *modelCluster) writeRandomKey() {
	key := fmt.Sprintf("%c:%d", 'a'+rune(w.rng.IntN(3)), w.rng.IntN(200))
	op := unkai.Op{Kind: unkai.Set, Key: []byte(key), Value: fmt.Append(nil, w.rng.Uint32())}
	switch w.rng.IntN(6) {
	case 0, 1:
		op = unkai.Op{Kind: unkai.Delete, Key: op.Key}
		delete(w.model, key)
	case 2:
		op.Expiry = w.Now.Load() + int64(w.rng.IntN(100))
	}
	b := unkai.Batch{Ops: []unkai.Op{op}}
	w.Nodes[0].Lister.RunBatch(&b)
	if s := b.Results[0].Status; s != unkai.OK && s != unkai.Miss {
		w.t.Fatalf("%v of %q: %+v", op.Kind, key, b.Results[0])
	}
	if op.Kind == unkai.Set {
		w.model[key] = unkai.Item{Value: op.Value, Expiry: op.Expiry}
	}
}

// repairAndPurge runs anti-entropy repair for a while, and then purges tombstones.
func (w *modelCluster) repairAndPurge() {
	ctx, cancel := context.WithCancel(w.t.Context())
	var all sync.WaitGroup
	for _, n := range w.Nodes {
		all.Go(func() { n.Run(ctx) })
	}
	time.Sleep(20 * time.Second)
	for _, n := range w.Nodes {
		s := sweep.Sweeper{Replica: n.Local, Schedule: n.Local.Sweeps, CheckPurge: n.CanPurge, Now: w.Now.Load, Expire: func(keys [][]byte) {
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

// Two repeatedly updated directories match the cluster, despite concurrent writes, deletes, purges,
// expiration, stale replicas and restarts.
func TestTwoDirectoriesMatchModel(t *testing.T) {
	testenv.SkipIfShort(t)
	for seed := range testenv.ByTier[uint64](2, 4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newModelCluster(t, seed)
				dirs := []string{filepath.Join(t.TempDir(), "a"), filepath.Join(t.TempDir(), "b")}
				for range 600 {
					w.writeRandomKey()
				}
				w.RebuildTrees(t)
				if seed%2 == 1 {
					w.disableBuffering()
				}
				for round := range 12 {
					for range w.rng.IntN(30) {
						w.writeRandomKey()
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
						w.repairAndPurge()
					case 3:
						w.RebuildTrees(t)
					}
					w.Now.Add(int64(w.rng.IntN(30)))
					dir := dirs[w.rng.IntN(2)]
					w.onRequest = func() {
						for range w.rng.IntN(3) {
							w.writeRandomKey()
						}
					}
					w.backUp(dir)
					w.onRequest = nil
					w.backUp(dir)
					if w.checkBackup(dir); t.Failed() {
						t.Fatalf("round %d", round)
					}
				}
			})
		})
	}
}

// An update reads only the changed keys, whichever node responds.
func TestOnlyChangesAreRead(t *testing.T) {
	testenv.SkipIfShortUnlessRace(t)
	synctest.Test(t, func(t *testing.T) {
		w, dir := newModelCluster(t, 1), filepath.Join(t.TempDir(), "backup")
		const all, changes = 10_000, 100
		ballot := unkai.Ballot(0)
		set := func(i int, value string) {
			ballot += 1 << 20
			for _, n := range w.Nodes {
				w.Accept(t, n, fmt.Sprint("key", i), value, ballot)
			}
			if w.model[fmt.Sprint("key", i)] = (unkai.Item{Value: []byte(value)}); value == "" {
				delete(w.model, fmt.Sprint("key", i))
			}
		}
		for i := range all {
			set(i, "value")
		}
		w.RebuildTrees(t)
		w.secondPass = true
		w.backUp(dir)
		for range 5 {
			for i := range changes {
				set(w.rng.IntN(all+all/10), []string{"new", ""}[i%2])
			}
			w.recordsRead.Store(0)
			keys := w.backUp(dir)
			if n := w.recordsRead.Load(); n > changes || keys > changes/2 {
				t.Errorf("%d records are read, and %d keys, for %d changes", n, keys, changes)
			}
			w.checkBackup(dir)
		}
	})
}

// A key that is written during a listing, and then deleted and purged before the next run, leaves
// the digests unchanged. It must still be removed from the directory, even if a copy of the
// directory with the same backup ID was updated in between.
func TestPurgedKeyIsRemovedFromBackup(t *testing.T) {
	for name, c := range map[string]purgeCase{
		"journaled":                     {},
		"copied":                        {isCopied: true},
		"restarted":                     {losesJournals: true, hasSecondPass: true},
		"restarted after the last pass": {losesJournals: true},
	} {
		t.Run(name, func(t *testing.T) { testPurgedKey(t, c) })
	}
}

type purgeCase struct {
	isCopied      bool // a copy of the directory is updated before the purge
	hasSecondPass bool // another pass follows the listing during which the key is written
	losesJournals bool // all nodes restart after the purge
}

func testPurgedKey(t *testing.T, c purgeCase) {
	w, dir, other := newModelCluster(t, 1), filepath.Join(t.TempDir(), "backup"), filepath.Join(t.TempDir(), "copy")
	set := func(key, value string, ballot unkai.Ballot) {
		for _, n := range w.Nodes {
			w.Accept(t, n, key, value, ballot<<20)
		}
	}
	for i := range 1000 {
		key := fmt.Sprint("key", i)
		set(key, "value", 1)
		w.model[key] = unkai.Item{Value: []byte("value")}
	}
	w.RebuildTrees(t)
	w.disableBuffering()
	var scans atomic.Int32
	bucket := w.NewCall("late").Bucket
	if c.isCopied {
		w.backUp(dir)
		// Without its file the part is listed again.
		if err := errors.Join(os.CopyFS(other, os.DirFS(dir)), os.Remove(filepath.Join(dir, fmt.Sprintf("part-%05d.00001", bucket)))); err != nil {
			t.Fatal(err)
		}
	}
	w.onScan = func(b unkai.Bucket) {
		if b == bucket && scans.Add(1) == 2 { // the first scan computed the digests
			set("late", "value", 2)
		}
	}
	w.secondPass = c.hasSecondPass
	w.backUp(dir)
	w.onScan = nil
	if c.hasSecondPass {
		w.model["late"] = unkai.Item{Value: []byte("value")}
		w.checkBackup(dir)
		delete(w.model, "late")
	}
	if c.isCopied {
		w.backUp(other)
	}
	set("late", "", 3)
	for _, n := range w.Nodes {
		s := sweep.Sweeper{Replica: n.Local, Schedule: n.Local.Sweeps, Now: w.Now.Load, CheckPurge: func(_ context.Context, _ unkai.Bucket, tombstones []sweep.Tombstone) []sweep.PurgeBlocker {
			return make([]sweep.PurgeBlocker, len(tombstones))
		}}
		if err := s.Sweep(t.Context(), bucket); err != nil {
			t.Fatal(err)
		}
		if r := w.StoredRecord(t, n, "late"); r.Ballot != 0 {
			t.Fatalf("the record was not purged: %+v", r)
		}
	}
	for i := range w.Nodes {
		if c.losesJournals {
			w.Restart(t, i)
		}
	}
	w.RebuildTrees(t)
	w.backUp(dir)
	w.checkBackup(dir)
}
