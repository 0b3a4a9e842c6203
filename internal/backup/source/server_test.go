package source_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/backup"
	"unkai/internal/backup/source"
	"unkai/internal/core/kv"
	"unkai/internal/test/nodetest"
	"unkai/internal/test/testenv"
)

// A repeatedly updated directory matches the cluster, whichever node responds. An update reads no
// keys if nothing has changed.
func TestIncrementalBackupMatchesCluster(t *testing.T) {
	testenv.SkipIfShortUnlessRace(t)
	synctest.Test(t, func(t *testing.T) {
		const buckets = 16
		c, rng, path := nodetest.New(t, 3, buckets), rand.New(rand.NewPCG(1, 1)), filepath.Join(t.TempDir(), "backup")
		model := map[string]string{}
		change := func() {
			key := fmt.Sprint("k", rng.IntN(500))
			op := kv.Op{Kind: kv.Set, Key: []byte(key), Value: fmt.Append(nil, rng.Uint32()), Flags: 7}
			if model[key] = string(op.Value); rng.IntN(4) == 0 {
				op = kv.Op{Kind: kv.Delete, Key: op.Key}
				delete(model, key)
			}
			b := kv.Batch{Ops: []kv.Op{op}}
			c.Nodes[0].Lister.RunBatch(&b)
			if s := b.Results[0].Status; s != kv.OK && s != kv.Miss {
				t.Fatal(b.Results[0])
			}
		}
		save := func() (keys int64) {
			to, err := backup.Open(path, true)
			if err != nil {
				t.Fatal(err)
			}
			top := c.Nodes[0].Lister.Topology()
			source := &backup.Source{Cluster: fmt.Sprintf("%016x", top.ClusterID),
				Parts: backup.PartCount(buckets),
				Nodes: []string{"0", "1", "2"}, RetryTimeout: time.Minute,
				Send: func(ctx context.Context, node string, q *backup.Request) (io.ReadCloser, error) {
					var b bytes.Buffer
					err := (&source.Server{Lister: c.Nodes[node[0]-'0'].Lister}).WritePart(ctx, q, &b)
					return io.NopCloser(&b), err
				}}
			run := &backup.Updater{Source: source, Dir: to, Workers: 1}
			if err := errors.Join(run.Update(t.Context()), to.Close()); err != nil {
				t.Fatal(err)
			}
			_, _, keys, _ = run.Progress()
			return keys
		}
		for range 1500 {
			change()
		}
		c.RebuildTrees(t)
		for round := range 5 {
			if n := save(); round > 0 && n > int64(len(model)/2) {
				t.Errorf("round %d: %d of %d keys read for 5 changes", round, n, len(model))
			}
			if n := save(); n != 0 {
				t.Errorf("round %d: read %d keys without any write, want 0", round, n)
			}
			d, err := backup.Open(path, false)
			if err != nil {
				t.Fatal(err)
			}
			all := d.NewIterator()
			found := 0
			for {
				k, err := all.Next()
				if errors.Is(err, io.EOF) {
					break
				}
				if err != nil {
					t.Fatal(err)
				}
				if found++; model[string(k.Key)] != string(k.Item.Value) || k.Item.Flags != 7 {
					t.Errorf("round %d: %s holds %q, want %q", round, k.Key, k.Item.Value, model[string(k.Key)])
				}
			}
			if found != len(model) {
				t.Errorf("round %d: %d keys, want %d", round, found, len(model))
			}
			for range 5 {
				change()
			}
		}
	})
}

// If too few replicas are reachable, the client gets the reason before it times out.
func TestMissingReplicasAreReportedPromptly(t *testing.T) {
	testenv.SkipIfShortUnlessRace(t)
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 3, 4096) // 16 for each part
		c.Nodes[1].Unreachable.Store(true)
		c.Nodes[2].Unreachable.Store(true)
		start := time.Now()
		var part bytes.Buffer
		if err := (&source.Server{Lister: c.Nodes[0].Lister}).WritePart(t.Context(), &backup.Request{}, &part); err != nil {
			t.Fatal(err)
		}
		r, err := backup.NewReader(&part)
		if err == nil {
			_, err = r.Next()
		}
		if took := time.Since(start); err == nil || !strings.Contains(err.Error(), "replicas") || took > 5*time.Second {
			t.Errorf("after %v: %v", took, err)
		}
	})
}

// A response reports its progress, and another node can resume from there.
func TestPartResumesOnAnotherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 3, 16)
		keys, space := 0, c.Nodes[0].Lister.Topology().Space()
		for i := 0; keys < 40; i++ {
			key := fmt.Append(nil, i)
			if space.Bucket(space.Hash(key)) != 0 {
				continue
			}
			keys++
			b := kv.Batch{Ops: []kv.Op{{Kind: kv.Set, Key: key, Value: make([]byte, 200_000)}}}
			if c.Nodes[0].Lister.RunBatch(&b); b.Results[0].Status != kv.OK {
				t.Fatal(b.Results[0])
			}
		}
		read := func(node int, from uint64) (found []uint64, resumePoints []uint64) {
			var part bytes.Buffer
			if err := (&source.Server{Lister: c.Nodes[node].Lister}).WritePart(t.Context(), &backup.Request{FirstHash: from}, &part); err != nil {
				t.Fatal(err)
			}
			r, err := backup.NewReader(&part)
			if err != nil {
				t.Fatal(err)
			}
			r.OnProgress = func(next uint64) error {
				if len(found) == 0 || found[len(found)-1] >= next {
					t.Errorf("got progress %x after the keys %x", next, found)
				}
				resumePoints = append(resumePoints, next)
				return nil
			}
			for {
				k, err := r.Next()
				if errors.Is(err, io.EOF) {
					return found, resumePoints
				}
				if err != nil {
					t.Fatal(err)
				}
				found = append(found, k.Hash)
			}
		}
		all, resumePoints := read(0, 1)
		if len(all) != keys || len(resumePoints) < 2 {
			t.Fatalf("got %d keys and %d resume points", len(all), len(resumePoints))
		}
		for i, next := range resumePoints {
			rest, _ := read(1+i%2, next)
			if at, _ := slices.BinarySearch(all, next); !slices.Equal(rest, all[at:]) {
				t.Errorf("from %x on: %x, want %x", next, rest, all[at:])
			}
		}
	})
}
