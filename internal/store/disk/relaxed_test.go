package disk

import (
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store"
)

// Writes that nobody waits for share the sync of the next that somebody does, of a barrier or of
// the end; and else they have one of their own after a while.
func TestRelaxedWritesShareASync(t *testing.T) {
	cfg := small(vfs.NewMem())
	e := mustOpen(t, cfg)
	e.relaxed.after = time.Hour
	n := 0
	write := func(relaxed bool) waiter {
		t.Helper()
		n++
		w := &store.Write{Hash: uint64(n), Key: fmt.Append(nil, n), Record: benchRecord(1<<16, []byte("v")), LazySync: relaxed, Callback: newWaiter()}
		e.Write(w)
		if _, _, err := e.Get(0, w.Hash, w.Key, nil, 1); err != nil {
			t.Fatal(err)
		}
		return w.Callback.(waiter)
	}
	heard := func(what string, all ...waiter) {
		t.Helper()
		for _, d := range all {
			if err := d.wait(); err != nil {
				t.Errorf("%s: %v", what, err)
			}
		}
	}
	for what, end := range map[string]func(){
		"another write": func() { heard("it", write(false)) },
		"a barrier": func() {
			d := newWaiter()
			e.Barrier(&store.Write{Callback: d})
			heard("it", d)
		},
		"its own time": func() {
			e.relaxed.timer.Reset(time.Millisecond)
		},
	} {
		before := e.Stats().Syncs
		all := []waiter{write(true), write(true), write(true)}
		if e.Stats().Syncs != before || len(all[0]) > 0 {
			t.Errorf("before %s: it has a sync of its own", what)
		}
		end()
		heard(what, all...)
		if got := e.Stats().Syncs - before; got != 1 {
			t.Errorf("with %s: %d syncs", what, got)
		}
	}
	last := write(true)
	mustClose(t, e)
	heard("the end", last)
}
