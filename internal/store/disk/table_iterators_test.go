package disk

import (
	"errors"
	"testing"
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
		it, err := pool.acquire(s.e.db.DB)
		check(t, err)
		if !it.SeekPrefixGE(appendBodyKey(nil, s.locate(key))) {
			t.Errorf("the iterator lacks %q", key)
		}
		check(t, pool.release(it)) // Close fails if the pool leaks it
	}
}
