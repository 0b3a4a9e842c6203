package disk

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"unkai/internal/store/disk/layout"
)

func TestReusedIteratorSeesTheLastFlush(t *testing.T) {
	s := openSplitStore(t)
	pool := &s.e.db.iterators
	for _, key := range []string{"a", "b", "c"} {
		s.set(key, 1000, 0)
		s.awaitWrites()
		check(t, s.e.db.Flush())
		eventually(t, func() error {
			if !s.e.db.memFilter.canSkipMemTables(s.hashOf(key)) {
				return errors.New("the flush has not ended")
			}
			return nil
		})
		for use := range numIteratorUses {
			it, err := pool.acquire(s.e.db.DB, use)
			check(t, err)
			if !it.SeekPrefixGE(layout.AppendBodyKey(nil, s.locate(key))) {
				t.Errorf("the iterator for use %d lacks %q", use, key)
			}
			check(t, pool.release(it)) // Close fails if the pool leaks it
		}
	}
}

// An iterator that is opened after a flush, but during a commit, may not see the flushed batch.
func TestFlushDuringCommitEndsIteratorReuse(t *testing.T) {
	var pool atomic.Pointer[tableIterators]
	var viewDuringCommit atomic.Uint64
	e := mustOpen(t, testConfig(errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind != errorfs.OpFileWrite || !strings.HasSuffix(op.Path, ".log") {
			return nil
		}
		if p := pool.Swap(nil); p != nil {
			p.invalidate() // As the end of a flush does
			viewDuringCommit.Store(p.view.Load())
		}
		return nil
	}))))
	defer mustClose(t, e)
	pool.Store(&e.db.iterators)
	check(t, e.SetGeneration(1))
	if during, after := viewDuringCommit.Load(), e.db.iterators.view.Load(); during == 0 || after == during {
		t.Errorf("the view is %d during the commit and %d after it", during, after)
	}
}

func TestValuesBypassBlockCache(t *testing.T) {
	const keys = 100
	s := openSplitStore(t)
	for i := range keys {
		s.set(fmt.Sprint(i), blockSize, 0)
	}
	s.awaitWrites()
	check(t, s.e.db.Flush())
	it, err := s.e.db.iterators.acquire(s.e.db.DB, forRecord)
	check(t, err)
	for i := range keys {
		body, _ := seekKey(it.Iterator, layout.AppendBodyKey(nil, s.locate(fmt.Sprint(i))), 0)
		if len(body) != layout.StampSize+blockSize {
			t.Errorf("the body of key %d has %d bytes", i, len(body))
		}
	}
	check(t, s.e.db.iterators.release(it))
	if blocks := s.e.db.Metrics().BlockCache.Count; blocks > keys/2 {
		t.Errorf("the cache has %d blocks after reads of %d values", blocks, keys)
	}
}
