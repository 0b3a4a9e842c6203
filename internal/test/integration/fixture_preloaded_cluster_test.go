package integration_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/node"
	"unkai/internal/store"
	"unkai/internal/store/disk"
)

// preloadedCluster is three disk nodes whose stores were filled with the same records before they
// started.
type preloadedCluster struct {
	dirs       []string
	nodes      []*node.Node
	addrs      []string
	openEngine func(i int, dir string, buckets int) store.Engine // If not nil, opens the store of node i
}

// preloadCluster creates three data directories with the given number of records and value size.
// The nodes are stopped when it returns.
func preloadCluster(b *testing.B, records, size int) *preloadedCluster {
	b.Helper()
	p := &preloadedCluster{nodes: make([]*node.Node, 3), addrs: []string{stableAddr(), stableAddr(), stableAddr()}}
	for i := range p.nodes {
		p.dirs = append(p.dirs, filepath.Join(b.TempDir(), "data"))
		p.start(b, i)
		awaitIdle(b, p.nodes[0], i+1)
	}
	b.Cleanup(func() {
		for i, n := range p.nodes {
			if n != nil {
				p.stop(b, i)
			}
		}
	})
	top := p.nodes[0].Topology()
	first, _ := top.Node(top.Nodes[0].ID)
	for i := range p.nodes {
		p.stop(b, i)
	}
	space := top.Space()
	keys := make([][]uint32, top.Buckets)
	for i := range uint32(records) {
		k := space.Bucket(space.Hash(benchKey(nil, i)))
		keys[k] = append(keys[k], i)
	}
	e := openStore(b, p.dirs[0], top.Buckets)
	noise := make([]byte, 1<<16+size)              // Incompressible values
	_, _ = rand.NewChaCha8([32]byte{}).Read(noise) // Never fails
	for k, indexes := range keys {
		ballot := kv.MakeBallot(kv.Stride, first.Seat)
		var all []store.Entry
		for _, i := range indexes {
			key := benchKey(nil, i)
			all = append(all, store.Entry{Hash: space.Hash(key), Key: key, Record: store.Record{
				Ballot: ballot, Promise: ballot, Epoch: top.Route(kv.Bucket(k)).Epoch,
				Item: kv.Item{Value: noise[i%(1<<16):][:size], CAS: uint64(ballot)},
			}})
		}
		writeNewRecords(b, e, kv.Bucket(k), all)
	}
	if err := e.SetGeneration(1000); err != nil { // Higher than any data directory has recorded
		b.Fatal(err)
	}
	if err := e.Close(); err != nil {
		b.Fatal(err)
	}
	for _, dir := range p.dirs[1:] {
		to := filepath.Join(dir, "store")
		if err := os.RemoveAll(to); err != nil {
			b.Fatal(err)
		}
		if err := os.CopyFS(to, os.DirFS(filepath.Join(p.dirs[0], "store"))); err != nil {
			b.Fatal(err)
		}
	}
	return p
}

// writeNewRecords writes records whose keys do not exist yet.
func writeNewRecords(b *testing.B, e *disk.Engine, k kv.Bucket, all []store.Entry) {
	b.Helper()
	slices.SortFunc(all, func(x, y store.Entry) int { return cmp.Or(cmp.Compare(x.Hash, y.Hash), bytes.Compare(x.Key, y.Key)) })
	done := make(writeResult, 1)
	for part := range slices.Chunk(all, 1000) { // Stay within the store's write queue
		if left := e.WriteNew(k, part, nil, &store.Write{Callback: done}); len(left) > 0 {
			b.Fatalf("%d records of bucket %d are left", len(left), k)
		}
		if err := <-done; err != nil {
			b.Fatal(err)
		}
	}
}

// writeResult receives the result of a write once it is durable.
type writeResult chan error

// WriteDone implements store.WriteCallback.
func (d writeResult) WriteDone(w *store.Write) { d <- w.Err }

func benchKey(dst []byte, i uint32) []byte { return fmt.Appendf(dst, "key%09d", i) }

func openStore(b *testing.B, dir string, buckets int) *disk.Engine {
	b.Helper()
	e, err := disk.Open(disk.Config{
		Dir: filepath.Join(dir, "store"), Buckets: buckets, Sync: disk.SyncAlways, CacheBytes: node.DefaultConfig().CacheBytes,
		Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		b.Fatal(err)
	}
	return e
}

// start starts node i at its previous address and returns when it serves.
func (p *preloadedCluster) start(b *testing.B, i int) {
	b.Helper()
	if err := p.tryStart(i); err != nil {
		b.Fatal(err)
	}
}

// startAll starts all nodes concurrently.
func (p *preloadedCluster) startAll(b *testing.B) {
	b.Helper()
	errs := make([]error, len(p.nodes))
	var all sync.WaitGroup
	for i := range p.nodes {
		all.Go(func() { errs[i] = p.tryStart(i) })
	}
	all.Wait()
	if err := errors.Join(errs...); err != nil {
		b.Fatal(err)
	}
}

func (p *preloadedCluster) tryStart(i int) error {
	cfg := node.DefaultConfig()
	cfg.DataDir, cfg.Store = p.dirs[i], node.StoreDisk
	cfg.Listen, cfg.Peer, cfg.HTTP = "127.0.0.1:0", p.addrs[i], "127.0.0.1:0"
	cfg.Log = slog.New(slog.DiscardHandler)
	if i > 0 {
		cfg.Join = []string{p.addrs[0]}
	}
	if p.openEngine != nil {
		cfg.Engine = p.openEngine(i, p.dirs[i], cfg.Buckets)
	}
	n, err := node.Start(context.Background(), cfg)
	if err == nil {
		p.nodes[i], p.addrs[i] = n, n.PeerAddr()
	}
	return err
}

func (p *preloadedCluster) stop(b *testing.B, i int) {
	b.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	if err := p.nodes[i].Stop(ctx); err != nil {
		b.Error(err)
	}
	p.nodes[i] = nil
}

func (p *preloadedCluster) runningNodes() iter.Seq[*node.Node] {
	return func(yield func(*node.Node) bool) {
		for _, n := range p.nodes {
			if n != nil && !yield(n) {
				return
			}
		}
	}
}

// countTrees returns the number of buckets whose Merkle tree is built on all running nodes, and the
// number whose roots are also equal.
func (p *preloadedCluster) countTrees() (built, equal int) {
	for k := range p.nodes[0].Topology().Buckets {
		all, same := true, true
		want := p.nodes[0].TreeInfo(kv.Bucket(k)).Root
		for n := range p.runningNodes() {
			t := n.TreeInfo(kv.Bucket(k))
			all, same = all && t.Built, same && t.Built && t.Root == want
		}
		if all {
			built++
		}
		if same {
			equal++
		}
	}
	return built, equal
}

// awaitTreesBuilt waits until all nodes have built all Merkle trees.
func (p *preloadedCluster) awaitTreesBuilt(b *testing.B) time.Duration {
	return await(b, "all trees are known", 10*time.Minute, func() bool {
		built, _ := p.countTrees()
		return built == p.nodes[0].Topology().Buckets
	})
}

// awaitRootsEqual waits until all nodes have the same Merkle roots.
func (p *preloadedCluster) awaitRootsEqual(b *testing.B) time.Duration {
	return await(b, "all roots are equal", 10*time.Minute, func() bool {
		_, equal := p.countTrees()
		return equal == p.nodes[0].Topology().Buckets
	})
}

// unreconciled returns the number of keys that are known to differ between replicas.
func (p *preloadedCluster) unreconciled() (sum int64) {
	for n := range p.runningNodes() {
		sum += n.Status().Repair.Unreconciled
	}
	return sum
}
