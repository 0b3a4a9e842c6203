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
