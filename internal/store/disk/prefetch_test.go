package disk

import (
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai"
	"unkai/internal/store"
	"unkai/internal/store/storetest"
)

// Whatever is asked for beforehand, there or not, is found as before, and nothing else changes;
// also after the end.
func TestPrefetchChangesNothing(t *testing.T) {
	e := mustOpen(t, small(vfs.NewMem()))
	const keys = 2000
	places := make([]store.Location, keys)
	for i := range places {
		places[i] = store.Location{Bucket: unkai.Bucket(i % storetest.Buckets), Hash: uint64(i) << 20}
	}
	e.Prefetch(places) // there is nothing yet
	d := newWaiter()
	for i := range keys / 2 {
		e.Write(&store.Write{
			Bucket: places[i].Bucket, Hash: places[i].Hash, Key: fmt.Append(nil, i),
			Record: benchRecord(1<<16, fmt.Appendf(nil, "value %d", i)), Callback: d,
		})
		if err := d.wait(); err != nil {
			t.Fatal(err)
		}
	}
	before := e.Stats()
	e.Prefetch(places)
	if after := e.Stats(); after.CacheHits != before.CacheHits || after.CacheMisses != before.CacheMisses {
		t.Errorf("%+v, and it was %+v", after, before)
	}
	for i, p := range places {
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
	e.Prefetch(places)
}
