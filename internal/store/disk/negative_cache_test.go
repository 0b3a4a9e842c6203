package disk

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store"
)

// A set reads its key as coordinator, as replica and in Write. Only the first read reaches Pebble.
func TestNewKeyIsLookedUpOnce(t *testing.T) {
	e := mustOpen(t, testConfig(vfs.NewMem()))
	defer mustClose(t, e)
	lookups := 0
	e.db.testHookLoaded = func() { lookups++ }
	key, done := []byte("new"), newWaiter()
	if f, _, err := e.Get(0, 1, key, nil, store.NoAccess); err != nil || f.Record.Ballot != 0 {
		t.Fatal(f, err)
	}
	if f, err := e.Head(0, 1, key); err != nil || f.Record.Ballot != 0 {
		t.Fatal(f, err)
	}
	e.Write(&store.Write{Hash: 1, Key: key, Record: crashRecord("new", 1<<16), Callback: done})
	if err := done.wait(); err != nil || lookups != 1 {
		t.Errorf("got %d lookups and error %v, want 1 lookup", lookups, err)
	}
}

// A write invalidates the negative cache, even if the record is not cached. Keys with the same hash
// do not affect each other.
func TestWriteInvalidatesNegativeCache(t *testing.T) {
	for name, write := range map[string]func(*Engine, store.Entry, store.WriteCallback){
		"single write": func(e *Engine, x store.Entry, done store.WriteCallback) {
			e.Write(&store.Write{Hash: x.Hash, Key: x.Key, Record: x.Record, Callback: done})
		},
		"in a run": func(e *Engine, x store.Entry, done store.WriteCallback) {
			e.WriteNew(0, []store.Entry{x}, nil, &store.Write{Callback: done})
		},
	} {
		e := mustOpen(t, testConfig(vfs.NewMem()))
		exists := func(key string) bool {
			f, err := e.Head(0, 1, []byte(key))
			if err != nil {
				t.Fatal(err)
			}
			return f.Record.Ballot != 0
		}
		if exists("key") {
			t.Fatal("the key exists before it is written")
		}
		rec, done := crashRecord("key", 1<<16), newWaiter()
		rec.Item.Value = make([]byte, e.cfg.CacheBytes/shardCount) // Too large for the cache
		write(e, store.Entry{Hash: 1, Key: []byte("key"), Record: rec}, done)
		if err := done.wait(); err != nil {
			t.Fatal(err)
		}
		if written, collision, after := exists("key"), exists("twin"), exists("key"); !written || collision || !after {
			t.Errorf("%s: key exists = %v, colliding key exists = %v, key exists afterwards = %v; want true, false, true", name, written, collision, after)
		}
		mustClose(t, e)
	}
}
