package disk

import (
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/storetest"
)

// Prefetch does not change results or counters, whether or not the keys exist. It is safe after
// Close.
func TestPrefetchChangesNothing(t *testing.T) {
	e := mustOpen(t, testConfig(vfs.NewMem()))
	const keys = 2000
	locations := make([]store.Location, keys)
	for i := range locations {
		locations[i] = store.Location{Bucket: kv.Bucket(i % storetest.Buckets), Hash: uint64(i) << 20}
	}
	e.Prefetch(locations) // The store is still empty
	d := newWaiter()
	for i := range keys / 2 {
		e.Write(&store.Write{
			Bucket: locations[i].Bucket, Hash: locations[i].Hash, Key: fmt.Append(nil, i),
			Record: benchRecord(1<<16, fmt.Appendf(nil, "value %d", i)), Callback: d,
		})
		if err := d.wait(); err != nil {
			t.Fatal(err)
		}
	}
	before := e.Stats()
	e.Prefetch(locations)
	if after := e.Stats(); after.CacheHits != before.CacheHits || after.CacheMisses != before.CacheMisses {
		t.Errorf("got %+v, want %+v", after, before)
	}
	for i, p := range locations {
		f, _, err := e.Get(p.Bucket, p.Hash, fmt.Append(nil, i), nil, store.NoAccess)
		want := ""
		if i < keys/2 {
			want = fmt.Sprintf("value %d", i)
		}
		if err != nil || string(f.Record.Item.Value) != want {
			t.Errorf("key %d: %q, %v", i, f.Record.Item.Value, err)
		}
	}
	mustClose(t, e)
	e.Prefetch(locations)
}
