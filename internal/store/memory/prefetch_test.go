package memory

import (
	"fmt"
	"testing"

	"unkai/internal/store"
)

func TestPrefetchChangesNothing(t *testing.T) {
	e := openEngine(t, Config{Buckets: 16})
	t.Cleanup(func() { _ = e.Close() })
	var locations []store.Location
	var keys [][]byte
	for i := range 2000 {
		key := fmt.Appendf(nil, "key %d", i)
		hash := hashOf(key)
		keys, locations = append(keys, key), append(locations, store.Location{Bucket: 3, Hash: hash})
	}
	e.Prefetch(locations) // the engine is still empty
	for i, key := range keys[:1000] {
		putNew(t, e, 3, key, fmt.Appendf(nil, "value %d", i))
	}
	before := e.Stats()
	e.Prefetch(locations)
	if after := e.Stats(); after != before {
		t.Errorf("got stats %+v, want %+v", after, before)
	}
	for i, key := range keys {
		r, err := getRecord(e, 3, key)
		if want := fmt.Sprintf("value %d", i); err != nil || i < 1000 && string(r.Item.Value) != want || i >= 1000 && r.Ballot != 0 {
			t.Errorf("%s: %+v, %v", key, r, err)
		}
	}
}
