package source_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/api"
	"unkai/internal/backup"
	"unkai/internal/backup/source"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
	"unkai/internal/test/nodetest"
	"unkai/internal/test/testenv"
)

// damage makes buckets and keys unreadable on all nodes.
type damage struct {
	buckets []int
	key     string
}

type damagedEngine struct {
	store.Engine
	*damage
}

func (e damagedEngine) Get(b kv.Bucket, hash uint64, key, dst []byte, a store.AccessTime) (store.ReadResult, []byte, error) {
	if string(key) == e.key || slices.Contains(e.buckets, int(b)) {
		return store.ReadResult{}, dst, store.ErrCorrupt
	}
	return e.Engine.Get(b, hash, key, dst, a)
}

func (e damagedEngine) ScanRanges(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		if slices.Contains(e.buckets, int(b)) {
			yield(store.Entry{}, errors.New("input/output error"))
			return
		}
		for entry, err := range e.Engine.ScanRanges(b, ranges) {
			if string(entry.Key) == e.key {
				entry, err = store.Entry{Hash: entry.Hash, Key: entry.Key}, store.ErrCorrupt
			}
			if !yield(entry, err) {
				return
			}
		}
	}
}

func (e damagedEngine) ScanHeads(b kv.Bucket, ranges []store.HashRange) iter.Seq2[store.HeadEntry, error] {
	return store.OmitValues(e.ScanRanges(b, ranges))
}

// gapCluster is a cluster whose keys all have the same value.
type gapCluster struct {
	*nodetest.Cluster
	damage
	loss *api.DataLoss
}

const gapKeys = 400

func newGapCluster(t *testing.T, buckets int) *gapCluster {
	c := &gapCluster{}
	c.Cluster = nodetest.New(t, 3, buckets, func(e store.Engine) store.Engine { return damagedEngine{e, &c.damage} })
	c.setAll(t, "old")
	c.RebuildTrees(t)
	return c
}

func (c *gapCluster) setAll(t *testing.T, value string) {
	for i := range gapKeys {
		b := kv.Batch{Ops: []kv.Op{{Kind: kv.Set, Key: fmt.Append(nil, "k", i), Value: []byte(value)}}}
		if c.Nodes[0].Lister.RunBatch(&b); b.Results[0].Status != kv.OK {
			t.Fatal(b.Results[0])
		}
	}
	synctest.Wait()
}

func (c *gapCluster) newSource() *backup.Source {
	top := c.Topology.Load()
	return &backup.Source{
		Cluster:      fmt.Sprintf("%016x", top.ClusterID),
		Parts:        backup.PartCount(top.Buckets),
		Nodes:        []string{"0", "1", "2"},
		RetryTimeout: time.Minute,
		GapTimeout:   10 * time.Second,
		Send: func(ctx context.Context, node string, q *backup.Request) (io.ReadCloser, error) {
			var b bytes.Buffer
			s := source.Server{Lister: c.Nodes[node[0]-'0'].Lister, DataLoss: func() *api.DataLoss { return c.loss }}
			return io.NopCloser(&b), s.WritePart(ctx, q, &b)
		},
	}
}

func (c *gapCluster) update(t *testing.T, path string) (*backup.Iterator, error) {
	d, err := backup.Open(path, true)
	if err != nil {
		t.Fatal(err)
	}
	err = errors.Join((&backup.Updater{Source: c.newSource(), Dir: d, Workers: 3}).Update(t.Context()), d.Close())
	return d.NewIterator(), err
}

// checkBackup checks the values of the readable and the damaged keys. An empty value is a missing key.
func (c *gapCluster) checkBackup(t *testing.T, it *backup.Iterator, readable, damaged string) {
	t.Helper()
	var gaps backup.GapReport
	it.OnGap = gaps.Add
	got := map[string]string{}
	for k, err := it.Next(); !errors.Is(err, io.EOF); k, err = it.Next() {
		if err != nil {
			t.Fatal(err)
		}
		got[string(k.Key)] += string(k.Item.Value)
	}
	space := c.Topology.Load().Space()
	for i := range gapKeys {
		key, want := fmt.Sprint("k", i), readable
		if key == c.key || slices.Contains(c.buckets, int(space.Bucket(space.Hash([]byte(key))))) {
			want = damaged
		}
		if got[key] != want {
			t.Fatalf("%s is %q, want %q; gaps: %+v", key, got[key], want, gaps.Groups())
		}
	}
	var reported damage
	for _, g := range gaps.Groups() {
		if g.HasEarlierData != (damaged != "") {
			t.Errorf("wrong HasEarlierData: %+v", g)
		}
		if reported.key += strings.Join(g.ExampleKeys, ","); g.Cause == backup.GapUnavailable {
			reported.buckets = g.Buckets
		}
	}
	if reported.key != c.key || !slices.Equal(reported.buckets, c.buckets) {
		t.Errorf("the gaps are %v, want %v", reported, c.damage)
	}
}

// A part has two buckets here. One node is partitioned, and so reports all buckets as unavailable.
func TestStreamSkipsOnlyUnreadableKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newGapCluster(t, 512)
		c.damage = damage{[]int{0, 3, 4, 5, 100, 200, 301, 400, 511}, "k7"}
		c.Nodes[2].Unreachable.Store(true)
		var stream bytes.Buffer
		start := time.Now()
		if err := c.newSource().WriteStream(t.Context(), &stream, nil, nil); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(start); took > 30*time.Second {
			t.Errorf("the backup took %v of virtual time", took)
		}
		c.checkBackup(t, backup.NewStreamIterator("stream", &stream), "old", "")
	})
}

func TestUpdateKeepsEarlierDataOfGaps(t *testing.T) {
	testenv.SkipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		c, existing, fresh := newGapCluster(t, 16), t.TempDir(), t.TempDir()
		check := func(path, readable, damaged string) {
			t.Helper()
			it, err := c.update(t, path)
			if err != nil {
				t.Fatal(err)
			}
			c.checkBackup(t, it, readable, damaged)
		}
		check(existing, "old", "")
		c.setAll(t, "new")
		c.damage = damage{[]int{0, 15}, "k7"}
		for range 2 {
			check(existing, "new", "old")
			check(fresh, "new", "")
		}

		// A corrupt file is kept while the cluster cannot replace it.
		files, _ := filepath.Glob(filepath.Join(existing, "part-00000.*"))
		if len(files) != 1 || os.Truncate(files[0], 1000) != nil {
			t.Fatal(files)
		}
		_, err := c.update(t, existing)
		if _, statErr := os.Stat(files[0]); err != nil || statErr != nil {
			t.Error(err, statErr)
		}

		c.damage = damage{}
		check(existing, "new", "")
		check(fresh, "new", "")
	})
}

// An older client does not know of a recovery, and neither does one that started before it.
func TestUnawareClientCannotReplaceLostBuckets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, path := newGapCluster(t, 16), t.TempDir()
		if _, err := c.update(t, path); err != nil {
			t.Fatal(err)
		}
		c.setAll(t, "new")
		c.loss = &api.DataLoss{Lost: []int{0, 1, 2, 3, 4, 5, 6, 7}, Suspect: []int{8, 9, 10, 11, 12, 13, 14, 15}}
		it, err := c.update(t, path)
		if err == nil || !strings.Contains(err.Error(), "recovery") {
			t.Error(err)
		}
		c.checkBackup(t, it, "old", "")
	})
}

// A node that reaches no other replica must not replace a backup's always-writable keys with its own copy.
func TestMinorityOfReplicasIsGap(t *testing.T) {
	testenv.SkipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		c, path := &gapCluster{Cluster: nodetest.New(t, 3, 16)}, t.TempDir()
		top := *c.Topology.Load()
		top.Namespaces = []topology.Namespace{{R: 1, W: 1}}
		c.SetTopology(t, top)
		c.setAll(t, "outdated")
		c.Nodes[2].Unreachable.Store(true)
		c.setAll(t, "old")
		if _, err := c.update(t, path); err != nil {
			t.Fatal(err)
		}
		for i, n := range c.Nodes {
			n.Unreachable.Store(i != 2)
		}
		c.Nodes[2].Eventual.Do(&kv.Batch{Ops: []kv.Op{{Kind: kv.Set, Key: []byte("only here")}}})
		d, err := backup.Open(path, true)
		if err != nil {
			t.Fatal(err)
		}
		run := &backup.Updater{Source: c.newSource(), Dir: d, Workers: 1}
		run.Nodes = []string{"2"}
		if err := errors.Join(run.Update(t.Context()), d.Close()); err != nil {
			t.Fatal(err)
		}
		gaps := run.Gaps.Groups()
		if len(gaps) != 1 || len(gaps[0].Buckets) != 16 || !gaps[0].HasEarlierData {
			t.Errorf("the gaps are %+v", gaps)
		}
		if total := run.KeyCounts().Total; total != gapKeys+1 {
			t.Errorf("the backup has %d keys, want the %d earlier ones and the new one", total, gapKeys)
		}
		it := d.NewIterator()
		it.OnGap = func(*backup.Gap) {}
		for k, err := it.Next(); !errors.Is(err, io.EOF); k, err = it.Next() {
			if err != nil || string(k.Item.Value) == "outdated" {
				t.Fatalf("got %+v and %v, want the backup's own value", k, err)
			}
		}
	})
}

// Keys may have adjacent hashes, so a window can consist of a single hash.
func TestRequestForOneHash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &gapCluster{Cluster: nodetest.New(t, 3, 16)}
		s := source.Server{Lister: c.Nodes[0].Lister}
		for last, isValid := range map[uint64]bool{4: false, 5: true, 6: true} {
			q := &backup.Request{FirstHash: 5, LastHash: last}
			if err := s.WritePart(t.Context(), q, io.Discard); (err == nil) != isValid {
				t.Errorf("hashes 5 to %d: got %v", last, err)
			}
		}
	})
}

func TestDataLossStopsOnlyItsOwnPart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 3, 16)
		for _, loss := range []*api.DataLoss{{Lost: []int{5}}, {Suspect: []int{5}}} {
			s := source.Server{Lister: c.Nodes[0].Lister, DataLoss: func() *api.DataLoss { return loss }}
			for part := 4; part <= 6; part++ {
				var response bytes.Buffer
				err := s.WritePart(t.Context(), &backup.Request{Part: part}, &response)
				isStopped := err != nil || strings.Contains(response.String(), "a recovery")
				if isStopped != (part == 5) {
					t.Errorf("%+v, part %d: stopped is %t", loss, part, isStopped)
				}
			}
		}
	})
}
