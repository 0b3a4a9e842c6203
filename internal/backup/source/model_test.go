package source_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/url"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/backup"
	"unkai/internal/backup/source"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/sweep"
	"unkai/internal/test/nodetest"
	"unkai/internal/test/testenv"
)

// modelCluster is a cluster at the highest feature level, together with a model of its contents.
type modelCluster struct {
	*nodetest.Cluster
	t         *testing.T
	rng       *rand.Rand
	model     map[string]kv.Item
	onRequest func() // If set, it is called for each backup request
}

func newModelCluster(t *testing.T, seed uint64) *modelCluster {
	w := &modelCluster{t: t, rng: rand.New(rand.NewPCG(seed, 1)), model: map[string]kv.Item{}}
	w.Cluster = nodetest.New(t, 3, 16)
	return w
}

func (w *modelCluster) mustSetTopology(top topology.Topology, err error) {
	if err != nil {
		w.t.Fatal(err)
	}
	w.SetTopology(w.t, top)
}

// backUp updates a directory, and returns the number of keys read.
func (w *modelCluster) backUp(path string) int64 {
	w.t.Helper()
	to, err := backup.Open(path, true)
	if err != nil {
		w.t.Fatal(err)
	}
	top := w.Topology.Load()
	source := &backup.Source{Cluster: fmt.Sprintf("%016x", top.ClusterID),
		Parts: backup.PartCount(top.Buckets),
		Nodes: []string{"0", "1", "2"}, RetryTimeout: time.Minute,
		Send: func(ctx context.Context, node string, q *backup.Request) (io.ReadCloser, error) {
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
	if err := errors.Join(run.Update(w.t.Context()), to.Close()); err != nil {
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
	op := kv.Op{Kind: kv.Set, Key: []byte(key), Value: fmt.Append(nil, w.rng.Uint32())}
	switch w.rng.IntN(6) {
	case 0, 1:
		op = kv.Op{Kind: kv.Delete, Key: op.Key}
		delete(w.model, key)
	case 2:
		op.Expiry = w.Now.Load() + int64(w.rng.IntN(100))
	}
	b := kv.Batch{Ops: []kv.Op{op}}
	w.Nodes[0].Lister.RunBatch(&b)
	if s := b.Results[0].Status; s != kv.OK && s != kv.Miss {
		w.t.Fatalf("%v of %q: %+v", op.Kind, key, b.Results[0])
	}
	if op.Kind == kv.Set {
		w.model[key] = kv.Item{Value: op.Value, Expiry: op.Expiry}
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
				b := kv.Batch{Ops: []kv.Op{{Key: k}}}
				n.Lister.RunBatch(&b)
			}
		}}
		for b := range w.Topology.Load().Buckets {
			if err := s.Sweep(ctx, kv.Bucket(b)); err != nil {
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

// byteCounter is a throttle that counts the bytes that the nodes read and send.
type byteCounter struct{ bytes atomic.Int64 }

func (c *byteCounter) Wait(_ context.Context, bytes int) error {
	c.bytes.Add(int64(bytes))
	return nil
}
func (*byteCounter) RecordResponse(time.Duration, bool) {}
func (*byteCounter) Refund(int)                         {}

// An update reads only the values that have changed, even after a flush of another prefix.
func TestOnlyChangedValuesAreRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys, changes, valueSize = 300, 3, 10_000
		w, dir := newModelCluster(t, 1), t.TempDir()
		set := func(count int, filler string) {
			for i := range count {
				op := kv.Op{Kind: kv.Set, Key: fmt.Append(nil, "key", i), Value: bytes.Repeat([]byte(filler), valueSize)}
				w.Nodes[0].Lister.RunBatch(&kv.Batch{Ops: []kv.Op{op}})
				w.model[string(op.Key)] = kv.Item{Value: op.Value}
			}
			synctest.Wait()
		}
		set(keys, "a")
		w.backUp(dir)
		w.mustSetTopology(w.Topology.Load().FlushKeys(topology.FlushScope{Prefix: []byte("cache:")}, 0))
		set(changes, "b")
		var counter byteCounter
		for _, n := range w.Nodes {
			n.Throttle = &counter
		}
		if sent := w.backUp(dir); sent != changes || counter.bytes.Load() > keys*valueSize/10 {
			t.Errorf("the nodes have sent %d keys and processed %d bytes for %d changes", sent, counter.bytes.Load(), changes)
		}
		w.checkBackup(dir)
	})
}
