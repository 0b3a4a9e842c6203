package disk

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store"
)

// A set reads its key as coordinator and as replica, and the store checks it once more.
func TestANewKeyIsSearchedForOnce(t *testing.T) {
	e := mustOpen(t, small(vfs.NewMem()))
	defer mustClose(t, e)
	searches := 0
	e.loaded = func() { searches++ }
	key, done := []byte("new"), newWaiter()
	if f, _, err := e.Get(0, 1, key, nil, store.NoAccess); err != nil || f.Record.Ballot != 0 {
		t.Fatal(f, err)
	}
	if f, err := e.Head(0, 1, key); err != nil || f.Record.Ballot != 0 {
		t.Fatal(f, err)
	}
	e.Write(&store.Write{Hash: 1, Key: key, Record: crashRecord("new", 1<<16), Callback: done})
	if err := done.wait(); err != nil || searches != 1 {
		t.Errorf("%d searches: %v", searches, err)
	}
}

// What was absent is found once it is there, though the cache does not have it; and so is
// another key of the same hash.
func TestAbsenceEnds(t *testing.T) {
	for name, write := range map[string]func(*Engine, store.Entry, store.WriteCallback){
		"alone": func(e *Engine, x store.Entry, done store.WriteCallback) {
			e.Write(&store.Write{Hash: x.Hash, Key: x.Key, Record: x.Record, Callback: done})
		},
		"in a run": func(e *Engine, x store.Entry, done store.WriteCallback) {
			e.WriteNew(0, []store.Entry{x}, nil, &store.Write{Callback: done})
		},
	} {
		e := mustOpen(t, small(vfs.NewMem()))
		there := func(key string) bool {
			f, err := e.Head(0, 1, []byte(key))
			if err != nil {
				t.Fatal(err)
			}
			return f.Record.Ballot != 0
		}
		if there("key") {
			t.Fatal("it is there before it is written")
		}
		rec, done := crashRecord("key", 1<<16), newWaiter()
		rec.Item.Value = make([]byte, e.cfg.CacheBytes/shardCount) // too much for the cache
		write(e, store.Entry{Hash: 1, Key: []byte("key"), Record: rec}, done)
		if err := done.wait(); err != nil {
			t.Fatal(err)
		}
		if written, twin, after := there("key"), there("twin"), there("key"); !written || twin || !after {
			t.Errorf("%s: the key is there: %v; its twin: %v; the key after that: %v", name, written, twin, after)
		}
		mustClose(t, e)
	}
}
