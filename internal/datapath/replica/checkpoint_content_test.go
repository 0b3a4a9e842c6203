package replica

import (
	"encoding/binary"
	"slices"
	"sync"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/merkle"
	"unkai/internal/store"
	"unkai/internal/test/testenv"
)

// A checkpoint has a bucket's tree and counters only if they are exact and cover every record.
func TestCheckpointOmitsInexactState(t *testing.T) {
	for name, test := range map[string]struct {
		save               func(*fixture) []byte
		isBuilt, isCounted bool
	}{
		"exact":     {(*fixture).Checkpoint, true, true},
		"not built": {func(f *fixture) []byte { f.restart(); return f.Checkpoint() }, false, false},
		"marked key": {func(f *fixture) []byte {
			f.seedCorrupt("corrupt")
			return f.Checkpoint()
		}, false, false},
		"omitted record": {func(f *fixture) []byte {
			f.put("corrupt", strongRecord(5, "lost")).damage = missingKey
			f.rebuild()
			return f.Checkpoint()
		}, false, false},
		"running purge": {func(f *fixture) (saved []byte) {
			f.duringPurge(func() { saved = f.Checkpoint() })
			return saved
		}, false, false},
		"running write": {func(f *fixture) (saved []byte) {
			var saving sync.WaitGroup
			f.store.after("Write", func() { startAndYield(&saving, func() { saved = f.Checkpoint() }) })
			f.accept("s", 9, "newer")
			saving.Wait()
			return saved
		}, true, true},
		"not counted": {func(f *fixture) []byte {
			f.setNamespaces(strongNamespace("s"))
			return f.Checkpoint()
		}, true, false},
		"other namespace": {func(f *fixture) []byte {
			defer f.setNamespaces(strongNamespace("s"))
			return f.Checkpoint()
		}, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.accept("s", 5, "old")
			saved := test.save(f)
			if _, started, _ := f.PurgeRecords(testBucket, nil); started {
				t.Error("a purge started after the checkpoint")
			}
			f.restart()
			f.must(f.Trees.RestoreCheckpoint(saved))
			isBuilt, isCounted := f.Trees.TreeInfo(testBucket).Built, f.checkUsage(everyBucket)
			if isBuilt != test.isBuilt || isCounted != test.isCounted {
				t.Errorf("built: %t, counted: %t", isBuilt, isCounted)
			}
			f.check()
		})
	}
}

// An invalid checkpoint restores nothing. Counters that do not fit the namespaces are ignored.
func TestRestoreCheckpointValidatesEachField(t *testing.T) {
	f := newFixture(t)
	f.restart()
	header := f.Checkpoint() // Has no bucket
	changeHeader := func(offset int) []byte {
		changed := slices.Clone(header)
		changed[offset]++
		return changed
	}
	// The bucket has no records. usage is what follows its leaves.
	bucket := func(b kv.Bucket, depth int, usage ...byte) []byte {
		out := append(binary.LittleEndian.AppendUint16(nil, uint16(b)), byte(depth), 0)
		return slices.Concat(out, make([]byte, 1<<depth), usage)
	}
	const depth = merkle.MinDepth
	valid := bucket(0, depth, 1)
	for name, test := range map[string]struct {
		header, last       []byte
		isValid, isCounted bool
	}{
		"no counters":      {header, bucket(numBuckets-1, depth, 1), true, true},
		"counters":         {header, bucket(numBuckets-1, depth, 3, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0), true, true},
		"too few counters": {header, bucket(numBuckets-1, depth, 2, 0, 0, 0, 0, 0), true, false},
		"not counted":      {header, bucket(numBuckets-1, depth, 0), true, false},
		"deepest tree":     {header, bucket(numBuckets-1, testenv.Reduce(merkle.MaxDepth, 10), 0), true, false},
		"version":          {changeHeader(0), nil, false, false},
		"cluster":          {changeHeader(1), nil, false, false},
		"bucket count":     {changeHeader(9), nil, false, false},
		"bucket":           {header, bucket(numBuckets, depth, 0), false, false},
		"too shallow":      {header, bucket(1, merkle.MinDepth-1, 0), false, false},
		"too deep":         {header, bucket(1, merkle.MaxDepth+1, 0), false, false},
		"missing leaves":   {header, bucket(1, depth)[:4], false, false},
		"missing usage":    {header, bucket(1, depth), false, false},
		"missing counters": {header, bucket(1, depth, 2), false, false},
		"huge count":       {header, binary.AppendUvarint(bucket(1, depth), 1<<60), false, false},
	} {
		f.restart()
		err := f.Trees.RestoreCheckpoint(slices.Concat(test.header, valid, test.last))
		isBuilt := f.Trees.TreeInfo(0).Built
		isCounted := f.checkUsage(func(b kv.Bucket) bool { return b == numBuckets-1 })
		if (err == nil) != test.isValid || isBuilt != test.isValid || isCounted != test.isCounted {
			t.Errorf("%s: got %v; built: %t, counted: %t", name, err, isBuilt, isCounted)
		}
	}
}

// Only a store without any record, readable or not, can start with empty trees.
func TestInitTreesIfEmpty(t *testing.T) {
	kinds := storedKinds()
	kinds["corrupt"] = store.Record{}
	for kind, rec := range kinds {
		f := newFixture(t)
		f.seed("s", rec)
		if kind == "corrupt" {
			f.store.stats.Corrupt = 1
		}
		f.restart()
		f.Trees.InitTreesIfEmpty()
		if needsScan := f.Trees.NeedsRebuild(testBucket); needsScan != (kind != "none") {
			t.Errorf("%s: the bucket needs a scan: %t", kind, needsScan)
		}
	}
}
