package disk

import (
	"fmt"
	"math"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store"
)

func TestDeviceBoundFollowsShareOfWaits(t *testing.T) {
	e := newEngine(testConfig(nil))
	runLookups := func(waitEvery int) {
		for i := 1; i <= 1000; i++ {
			start := e.db.device.startLookup()
			if i%waitEvery == 0 {
				e.db.device.count.Add(1)
			}
			e.db.device.finishLookup(start)
		}
	}
	for _, step := range []struct {
		waitEvery int
		want      bool
	}{{20, false}, {4, true}, {20, false}, {1, true}} {
		if runLookups(step.waitEvery); e.IsDeviceBound() != step.want {
			t.Errorf("one in %d lookups waits: got IsDeviceBound %t", step.waitEvery, !step.want)
		}
	}
	e.db.device.decayScore()
	e.db.device.decayScore()
	if e.IsDeviceBound() {
		t.Error("the store is still device-bound after two intervals without lookups")
	}
}

// A device-bound store looks up all prefetched keys at the same time, and the reads that follow
// need no lookup.
func TestPrefetchOverlapsLookups(t *testing.T) {
	cfg := testConfig(vfs.NewMem())
	e, done := mustOpen(t, cfg), newWaiter()
	keys := make([]store.Location, store.PrefetchSize)
	for i := range keys {
		keys[i] = store.Location{Hash: uint64(i) << 20, Key: fmt.Append(nil, i)}
		e.Write(&store.Write{Hash: keys[i].Hash, Key: keys[i].Key, Record: benchRecord(1<<16, keys[i].Key), Callback: done})
		if err := done.wait(); err != nil {
			t.Fatal(err)
		}
	}
	mustClose(t, e)
	e = mustOpen(t, cfg) // The record cache is empty again
	defer mustClose(t, e)

	var lookups sync.WaitGroup
	lookups.Add(len(keys))
	e.db.testHookLoaded = func() {
		lookups.Done()
		lookups.Wait()
	}
	e.db.device.score.Store(math.MaxInt32)
	e.Prefetch(keys)
	e.db.testHookLoaded = func() { t.Error("a prefetched key was looked up again") }
	for _, k := range keys {
		if f, _, err := e.Get(k.Bucket, k.Hash, k.Key, nil, store.NoAccess); err != nil || string(f.Record.Item.Value) != string(k.Key) {
			t.Errorf("key %s: got %q and error %v", k.Key, f.Record.Item.Value, err)
		}
	}
	if n := e.db.device.loaders.Load(); n != 0 {
		t.Errorf("%d loaders were not released", n)
	}
}
