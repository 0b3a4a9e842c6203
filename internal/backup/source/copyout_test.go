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

	"unkai"
	"unkai/internal/backup"
	"unkai/internal/backup/source"
	"unkai/internal/core/terms"
	"unkai/internal/nodetest"
)

// A directory that is brought up to date again and again has what the cluster has, whichever node
// is asked, and reads nothing when nothing has changed.
func TestBackups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const buckets = 16
		c, rng, path := nodetest.New(t, 3, buckets), rand.New(rand.NewPCG(1, 1)), filepath.Join(t.TempDir(), "backup")
		now := map[string]string{}
		change := func() {
			key := fmt.Sprint("k", rng.IntN(500))
			op := unkai.Op{Kind: unkai.Set, Key: []byte(key), Value: fmt.Append(nil, rng.Uint32()), Flags: 7}
			if now[key] = string(op.Value); rng.IntN(4) == 0 {
				op = unkai.Op{Kind: unkai.Delete, Key: op.Key}
				delete(now, key)
			}
			b := unkai.Batch{Ops: []unkai.Op{op}}
			c.Nodes[0].Lister.RunBatch(&b)
			if s := b.Results[0].Status; s != unkai.OK && s != unkai.Miss {
				t.Fatal(b.Results[0])
			}
		}
		save := func() (keys int64) {
			to, err := backup.Open(path, true)
			if err != nil {
				t.Fatal(err)
			}
			top := c.Nodes[0].Lister.Topology()
			source := &backup.Source{Cluster: fmt.Sprintf("%016x", top.ClusterID), Parts: backup.PartCount(buckets), Nodes: []string{"0", "1", "2"}, RetryTimeout: time.Minute, Send: func(ctx context.Context, node string, q *backup.Request) (io.ReadCloser, error) {
				var b bytes.Buffer
				err := (&source.Server{Lister: c.Nodes[node[0]-'0'].Lister}).WritePart(ctx, q, &b)
				return io.NopCloser(&b), err
			}}
			run := &backup.Updater{Source: source, Dir: to, Workers: 1}
			if err := errors.Join(run.UpdateOnce(t.Context()), to.Close()); err != nil {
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
			if n := save(); round > 0 && n > int64(len(now)/2) {
				t.Errorf("round %d: %d of %d keys read for 5 changes", round, n, len(now))
			}
			if n := save(); n != 0 {
				t.Errorf("round %d: %d keys read, and nothing has changed", round, n)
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
				if found++; now[string(k.Key)] != string(k.Item.Value) || k.Item.Flags != 7 {
					t.Errorf("round %d: %s holds %q, want %q", round, k.Key, k.Item.Value, now[string(k.Key)])
				}
			}
			if found != len(now) {
				t.Errorf("round %d: %d keys, want %d", round, found, len(now))
			}
			for range 5 {
				change()
			}
		}
	})
}

// Who does not say that he knows of terms gets the values alone, whichever way they are read.
func TestValuesAloneForEarlierReleases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 3, 16)
		key, space := []byte("k"), c.Nodes[0].Lister.Topology().Space()
		for space.Bucket(space.Hash(key)) != 0 {
			key = append(key, 'k')
		}
		kept := append(terms.AppendExplicit(nil, []byte("user=joe")), "value"...)
		b := unkai.Batch{Ops: []unkai.Op{{Kind: unkai.Set, Key: key, Value: kept, Kept: true}}}
		if c.Nodes[0].Lister.RunBatch(&b); b.Results[0].Status != unkai.OK {
			t.Fatal(b.Results[0])
		}
		c.RebuildTrees(t)
		for _, q := range []backup.Request{{}, {FirstHash: 1}, {RawValue: true}, {FirstHash: 1, RawValue: true}} {
			want := "value"
			if q.RawValue {
				want = string(kept)
			}
			var part bytes.Buffer
			if err := (&source.Server{Lister: c.Nodes[0].Lister}).WritePart(t.Context(), &q, &part); err != nil {
				t.Fatal(err)
			}
			r, err := backup.NewReader(&part)
			if err != nil {
				t.Fatal(err)
			}
			if k, err := r.Next(); err != nil || string(k.Item.Value) != want {
				t.Errorf("%+v: %+v, %v, want %q", q, k, err, want)
			}
		}
	})
}

// Who asks for what too few replicas hold hears why, before he gives up.
func TestMissingReplicasAreToldAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 3, 4096) // 16 for each part
		c.Nodes[1].Unreachable.Store(true)
		c.Nodes[2].Unreachable.Store(true)
		began := time.Now()
		var part bytes.Buffer
		if err := (&source.Server{Lister: c.Nodes[0].Lister}).WritePart(t.Context(), &backup.Request{}, &part); err != nil {
			t.Fatal(err)
		}
		r, err := backup.NewReader(&part)
		if err == nil {
			_, err = r.Next()
		}
		if took := time.Since(began); err == nil || !strings.Contains(err.Error(), "replicas") || took > 5*time.Second {
			t.Errorf("after %v: %v", took, err)
		}
	})
}

// A part says how far it is. From there on another node gives what is left of it.
func TestPartsGoOnElsewhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 3, 16)
		keys, space := 0, c.Nodes[0].Lister.Topology().Space()
		for i := 0; keys < 40; i++ {
			key := fmt.Append(nil, i)
			if space.Bucket(space.Hash(key)) != 0 {
				continue
			}
			keys++
			b := unkai.Batch{Ops: []unkai.Op{{Kind: unkai.Set, Key: key, Value: make([]byte, 200_000)}}}
			if c.Nodes[0].Lister.RunBatch(&b); b.Results[0].Status != unkai.OK {
				t.Fatal(b.Results[0])
			}
		}
		read := func(node int, from uint64) (found []uint64, places []uint64) {
			var part bytes.Buffer
			if err := (&source.Server{Lister: c.Nodes[node].Lister}).WritePart(t.Context(), &backup.Request{FirstHash: from}, &part); err != nil {
				t.Fatal(err)
			}
			r, err := backup.NewReader(&part)
			if err != nil {
				t.Fatal(err)
			}
			r.OnProgress = func(next uint64) {
				if len(found) == 0 || found[len(found)-1] >= next {
					t.Errorf("up to %x, after %x", next, found)
				}
				places = append(places, next)
			}
			for {
				k, err := r.Next()
				if errors.Is(err, io.EOF) {
					return found, places
				}
				if err != nil {
					t.Fatal(err)
				}
				found = append(found, k.Hash)
			}
		}
		all, places := read(0, 0)
		if len(all) != keys || len(places) < 2 {
			t.Fatalf("%d keys, and %d places", len(all), len(places))
		}
		for i, next := range places {
			rest, _ := read(1+i%2, next)
			if at, _ := slices.BinarySearch(all, next); !slices.Equal(rest, all[at:]) {
				t.Errorf("from %x on: %x, want %x", next, rest, all[at:])
			}
		}
	})
}
