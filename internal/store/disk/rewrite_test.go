package disk

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store"
)

func TestRewriteKeepsAccessMetadata(t *testing.T) {
	e := mustOpen(t, testConfig(vfs.NewMem()))
	write := store.Write{Hash: 1, Key: []byte("k"), Record: benchRecord(1<<16, []byte("v")), Fetched: true, LastAccess: 77}
	done := new(writeCounter)
	e.startWrite(&write, opReplace, done)
	for _, state := range []string{"pending", "cached"} {
		rewriteErr := e.rewriteItems([]store.Write{{Hash: 1, Key: []byte("k")}})
		done.Wait()
		f, err := e.Head(0, 1, []byte("k"))
		if err = errors.Join(write.Err, rewriteErr, err); err != nil || !f.Fetched || f.LastAccess != 77 {
			t.Errorf("a %s record: fetched %t, last access %d, error %v", state, f.Fetched, f.LastAccess, err)
		}
	}
}

// The sweeper must be able to move due entries in a full store. Keys without an item are skipped.
func TestRewriteSkipsKeysWithoutItem(t *testing.T) {
	s := openSmallStore(t)
	s.put("item", itemAt(1, 10))
	s.put("deleted", tombstoneAt(1))
	s.space.full.Store(true)
	s.space.rejectValues.Store(true)
	var writes []store.Write
	for _, key := range []string{"item", "deleted", "absent"} {
		writes = append(writes, *newWrite(key, store.Record{}, store.Record{}))
	}
	before := s.Stats().Writes
	if err := s.rewriteItems(writes); err != nil || s.Stats().Writes != before+1 {
		t.Errorf("%d records were rewritten: %v", s.Stats().Writes-before, err)
	}
	if err := s.rewriteItems(append(writes, store.Write{Key: make([]byte, maxKeyLength+1)})); err == nil {
		t.Error("the error of the last write is lost")
	}
}
