package replica

import (
	"fmt"
	"strings"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// A migration changes whether a node is a replica of a bucket, but keeps the layout.
func TestUsageCoversBucketOnlyWhileNodeIsReplica(t *testing.T) {
	f := newFixture(t)
	f.accept("s", 5, "old")
	whole := f.Trees.NamespaceBytes([]byte("s"))
	for _, seat := range []kv.Seat{1, 2, 2, 1} {
		f.setReplicas(seat)
		want := map[kv.Seat]LocalBytes{1: whole, 2: {Buckets: numBuckets - 1}}[seat]
		if got := f.Trees.NamespaceBytes([]byte("s")); got != want || whole.Bytes == 0 {
			t.Errorf("at seat %d: got %+v, want %+v", seat, got, want)
		}
	}
}

// The scan for a new namespace takes effect although other prefixes are flushed during it.
func TestUsageIsCountedDuringOtherFlushes(t *testing.T) {
	f := newFixture(t)
	f.accept("s", 5, "old")
	f.setNamespaces(strongNamespace("a"), strongNamespace("s"))
	f.store.before("All", func() {
		f.flushPrefix("a1")
		f.Trees.syncUsage()
	})
	f.must(f.Trees.RebuildTree(t.Context(), testBucket))
	f.flushPrefix("a2")
	if got := f.Trees.NamespaceBytes([]byte("s")); got.Bytes != int64(len(f.record("s").Key)+len("old")) {
		t.Errorf("got %+v", got)
	}
}

// After a change, a namespace keeps its size without a scan only if it has the same keys or has lost all of them.
// If it has lost only some, its old size stands in.
func TestNamespaceSizeAfterChange(t *testing.T) {
	set := func(prefixes ...string) func(*fixture) {
		return func(f *fixture) {
			var list []topology.Namespace
			for _, p := range prefixes {
				list = append(list, strongNamespace(p))
			}
			f.setNamespaces(list...)
		}
	}
	flush := func(prefix string) func(*fixture) { return func(f *fixture) { f.flushPrefix(prefix) } }
	count := func(f *fixture) { f.Trees.NamespaceBytes(nil) }
	amend := func(f *fixture) {
		f.changeTopology(func(next *topology.Topology) {
			next.LateWrites, next.LateWritesEpoch = causal.LateWrites{Seats: 1}, next.Epoch
		})
	}
	convert := func(f *fixture) { f.setNamespaces(eventualNamespace("a"), strongNamespace("ab"), strongNamespace("c")) }
	fence := func(f *fixture) { f.changeTopology(func(next *topology.Topology) { next.ModeEpoch = next.Epoch }) }
	move := func(seat kv.Seat) func(*fixture) { return func(f *fixture) { f.setReplicas(seat) } }
	invalidate := func(f *fixture) { f.Trees.buckets[testBucket].invalidate() }
	other := set("a", "ab", "b", "c")
	type steps = []func(*fixture)
	for name, test := range map[string]struct {
		steps     steps
		want      string // For the keys "a", "ab" and "c": the size is = as before, 0, or ? not counted yet
		needsScan bool
	}{
		"same namespaces":         {steps{set("a", "ab", "c")}, "===", false},
		"other namespace":         {steps{other}, "===", true},
		"two other namespaces":    {steps{other, count, set("a", "ab", "c", "d")}, "===", true},
		"added child":             {steps{set("a", "a1", "ab", "c")}, "?==", true},
		"removed child":           {steps{set("a", "c")}, "??=", true},
		"converted":               {steps{convert}, "?==", true},
		"converted and back":      {steps{fence}, "===", true},
		"removed and added":       {steps{set(), count, set("a", "ab", "c")}, "???", true},
		"flush":                   {steps{(*fixture).flush}, "000", false},
		"flush and namespace":     {steps{(*fixture).flush, other}, "000", false},
		"flush with late writes":  {steps{(*fixture).flush, amend}, "000", false},
		"flush of a parent":       {steps{flush("a")}, "00=", false},
		"flush of a child":        {steps{flush("ab")}, "=0=", false},
		"flush of a part":         {steps{flush("c1")}, "===", true},
		"flush after a recount":   {steps{flush("c1"), (*fixture).rebuild, flush("ab")}, "=0=", false},
		"flush before a recount":  {steps{other, count, flush("ab")}, "=0=", true},
		"flush of old namespace":  {steps{flush("ab"), other}, "=0=", true},
		"flush after late writes": {steps{amend, (*fixture).rebuild, flush("ab")}, "=0=", false},
		"late writes after flush": {steps{flush("ab"), amend}, "=0=", false},
		"invalidated bucket":      {steps{other, count, invalidate, set("a", "ab", "c")}, "???", true},
		"no namespaces":           {steps{flush("a"), set()}, "???", false},
		"returned bucket":         {steps{move(2), other, count, set("a", "ab", "c"), count, move(1)}, "===", true},
	} {
		t.Run(name, func(t *testing.T) {
			f, keys := newFixture(t), []string{"a", "ab", "c"}
			set(keys...)(f)
			for _, key := range keys {
				f.accept(key, 5, "old")
			}
			for _, step := range test.steps {
				step(f)
			}
			var got strings.Builder
			for _, key := range keys {
				size, stored := f.Trees.NamespaceBytes([]byte(key)).Bytes, f.record(key)
				top := f.top.Load()
				switch {
				case size == int64(len(stored.Key)+len("old")):
					got.WriteString("=")
				case size == 0 && (!top.IsFlushed(stored.Key, stored.Record.Epoch) || !top.HasNamespaces()):
					got.WriteString("?")
				default:
					fmt.Fprint(&got, size)
				}
			}
			if needsScan := f.Trees.NeedsRebuild(testBucket); got.String() != test.want || needsScan != test.needsScan {
				t.Errorf("got %q, want %q; the bucket needs a scan: %t", &got, test.want, needsScan)
			}
			f.check()
			if f.checkUsage(everyBucket) != (!test.needsScan && f.top.Load().HasNamespaces()) {
				t.Error("the usage must be complete exactly if it is counted")
			}
		})
	}
}

// The records that a flush hides stay in the store while a node misses that flush. They count before any scan.
func TestMissedFlushesKeepTombstoneCount(t *testing.T) {
	f := newFixture(t)
	f.setNamespaces(eventualNamespace("e"))
	count := func() int64 { return f.Trees.NamespaceBytes([]byte("e")).TombstoneBytes }
	missFlush := func() {
		f.flush()
		count()
		f.changeTopology(func(next *topology.Topology) {
			next.LateWrites, next.LateWritesEpoch = causal.LateWrites{Seats: 1 << 2}, next.Epoch
		})
		count()
	}
	missFlush()
	var want int64
	for i := range 3 {
		record := causalWrite(1, uint64(5+i), "value")
		record.Versions[0].Epoch = f.top.Load().Epoch
		for j := range i + 1 { // One key is new, and the others replace flushed records
			f.merge(fmt.Sprint("e", j), record)
		}
		newKey, _ := keyOf(fmt.Sprint("e", i))
		want += int64(2*len(newKey) + tombstoneOverhead)
		missFlush()
		if got := count(); got != want {
			t.Errorf("%d flushed keys count as %d bytes, want %d", i+1, got, want)
		}
	}
}

// The sample is as large as the memory limit allows.
func TestUsageSampleFitsMemoryLimit(t *testing.T) {
	for slots, want := range map[int]int{maxUsageCounters / 4096: 1, maxUsageCounters/4096 + 1: 2} {
		if got := chooseStride(4096, slots); got != want {
			t.Errorf("%d slots: got stride %d, want %d", slots, got, want)
		}
	}
}

// A copy from a later epoch can have the ballot of the flushed record that it replaces.
func TestUsageCountsCopyWithSameBallot(t *testing.T) {
	f := newFixture(t)
	f.accept("s", 5, "old")
	f.flush()
	c := f.acceptCall("s", 5, "old")
	c.RecordEpoch = c.Epoch
	f.expect(c, f.Install(c) && c.Installed, OK, nil)
	f.check()
}

// The budget of a full store needs the size of a cache long before the scan has finished.
func TestUncountedBucketsAreEstimated(t *testing.T) {
	f := newFixture(t)
	for b := range f.Trees.buckets {
		f.Trees.buckets[b].invalidate()
	}
	f.accept("s", 5, "old")
	f.must(f.Trees.RebuildTree(t.Context(), testBucket))
	if got := f.Trees.NamespaceBytes([]byte("s")); got.Bytes == 0 || got.UncountedBytes != (numBuckets-1)*got.Bytes {
		t.Errorf("got %+v", got)
	}
}
