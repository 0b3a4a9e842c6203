package memory

import (
	"fmt"
	"testing"

	"unkai/internal/store"
)

// Whatever is asked for beforehand, there or not, is found as before, and nothing else changes.
func TestPrefetchChangesNothing(t *testing.T) {
	e := open(t, Config{Buckets: 16})
	t.Cleanup(func() { _ = e.Close() })
	var places []store.Location
	var keys [][]byte
	for i := range 2000 {
		key := fmt.Appendf(nil, "key %d", i)
		hash := hashOf(key)
		keys, places = append(keys, key), append(places, store.Location{Bucket: 3, Hash: hash})
	}
	e.Prefetch(places) // there is nothing yet
	for i, key := range keys[:1000] {
		putNew(t, e, 3, key, fmt.Appendf(nil, "value %d", i))
	}
	before := e.Stats()
	e.Prefetch(places)
	if after := e.Stats(); after != before {
		t.Errorf("%+v, and it was %+v", after, before)
	}
	for i, key := range keys {
		r, err := get(e, 3, key)
		if want := fmt.Sprintf("value %d", i); err != nil || i < 1000 && string(r.Item.Value) != want || i >= 1000 && r.Ballot != 0 {
			t.Errorf("%s: %+v, %v", key, r, err)
		}
	}
}
