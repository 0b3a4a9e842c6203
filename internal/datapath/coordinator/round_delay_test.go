package coordinator_test

import (
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
)

func TestHotKeyWaitsForItsWriters(t *testing.T) {
	for _, tc := range []struct {
		name      string
		clients   int
		pipelined int
		returning int
		wantDelay time.Duration
	}{
		{name: "few writers", clients: 7, pipelined: 1, returning: 1},
		{name: "one pipeline", clients: 1, pipelined: 16, returning: 1},
		{name: "most return", clients: 8, pipelined: 1, returning: 6},
		{name: "few return", clients: 8, pipelined: 1, returning: 5, wantDelay: 2 * time.Millisecond},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newSingleNode(time.Second)
				var clients sync.WaitGroup
				startClients := func(n int, ops ...unkai.Op) {
					for range n {
						clients.Go(func() { h.runOps(slices.Clone(ops)...) })
					}
					synctest.Wait()
				}
				h.engine.setManualSync(true)
				startClients(1, set("k", "0")) // The other clients queue behind this write
				startClients(tc.clients, slices.Repeat([]unkai.Op{incr("k")}, tc.pipelined)...)
				h.engine.setManualSync(false)
				h.engine.syncWrites(nil)
				clients.Wait()

				start := time.Now()
				startClients(tc.returning, incr("k"))
				clients.Wait()
				if got := time.Since(start); got != tc.wantDelay {
					t.Errorf("the next round waited %v, want %v", got, tc.wantDelay)
				}
				want := strconv.Itoa(tc.clients*tc.pipelined + tc.returning)
				if got := h.runOps(get("k"))[0].Item.Value; string(got) != want {
					t.Errorf("got the count %s, want %s", got, want)
				}
			})
		})
	}
}
