package disk

import (
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store"
)

// LazySync writes share the fsync of the next normal write, barrier or Close. Otherwise the timer
// commits them together.
func TestLazyWritesShareOneFsync(t *testing.T) {
	cfg := testConfig(vfs.NewMem())
	e := mustOpen(t, cfg)
	e.commits.lazySync.delay = time.Hour
	n := 0
	write := func(lazy bool) waiter {
		t.Helper()
		n++
		w := &store.Write{Hash: uint64(n), Key: fmt.Append(nil, n), Record: benchRecord(1<<16, []byte("v")), LazySync: lazy, Callback: newWaiter()}
		e.Write(w)
		if _, _, err := e.Get(0, w.Hash, w.Key, nil, 1); err != nil {
			t.Fatal(err)
		}
		return w.Callback.(waiter)
	}
	mustComplete := func(trigger string, waiters ...waiter) {
		t.Helper()
		for _, d := range waiters {
			if err := d.wait(); err != nil {
				t.Errorf("%s: %v", trigger, err)
			}
		}
	}
	for trigger, fire := range map[string]func(){
		"another write": func() { mustComplete("the write", write(false)) },
		"a barrier": func() {
			d := newWaiter()
			e.Barrier(&store.Write{Callback: d})
			mustComplete("the barrier", d)
		},
		"a key's barrier": func() {
			d := newWaiter()
			e.Barrier(&store.Write{Hash: uint64(n), Key: fmt.Append(nil, n), Callback: d})
			mustComplete("the barrier", d)
		},
		"the timer": func() {
			e.commits.lazySync.timer.Reset(time.Millisecond)
		},
	} {
		before := e.Stats().Syncs
		waiters := []waiter{write(true), write(true), write(true)}
		if e.Stats().Syncs != before || len(waiters[0]) > 0 {
			t.Errorf("before %s: a lazy write caused an fsync", trigger)
		}
		fire()
		mustComplete(trigger, waiters...)
		if got := e.Stats().Syncs - before; got != 1 {
			t.Errorf("with %s: got %d fsyncs, want 1", trigger, got)
		}
	}
	last := write(true)
	mustClose(t, e)
	mustComplete("Close", last)
}
