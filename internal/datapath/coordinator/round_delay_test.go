package coordinator_test

import (
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
)

func TestHotKeyWaitsForItsWriters(t *testing.T) {
	const ms = time.Millisecond
	for _, tc := range []struct {
		name      string
		clients   int
		pipelined int
		returning int
		fsync     time.Duration
		wantDelay time.Duration
	}{
		{"few writers", 7, 1, 1, 5 * ms, 0},
		{"one pipeline", 1, 16, 1, 5 * ms, 0},
		{"most return", 8, 1, 6, 5 * ms, 0},
		{"few return", 8, 1, 5, 5 * ms, 5 * ms},
		{"fast disk", 8, 1, 5, ms, 2 * ms},
		{"no disk", 8, 1, 5, 0, 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newSingleNode(time.Second)
				var clients sync.WaitGroup
				startClients := func(n int, ops ...kv.Op) {
					for range n {
						clients.Go(func() { h.runOps(slices.Clone(ops)...) })
					}
					synctest.Wait()
				}
				h.engine.setManualSync(true)
				startClients(1, set("k", "0")) // The other clients queue behind this write
				startClients(tc.clients, slices.Repeat([]kv.Op{incr("k")}, tc.pipelined)...)
				h.engine.syncWrites(nil)
				synctest.Wait()
				time.Sleep(tc.fsync)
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

// Reads are no writers. Writers that return before the last round has completed its tasks need no delay either.
func TestHotKeyDoesNotWaitNeedlessly(t *testing.T) {
	for _, areReads := range []bool{true, false} {
		withReplicas(t, 3, func(t *testing.T, c *cluster, key string) {
			clock := new(pausingClock)
			node := c.newNode(1, delayRemote(200*ms), clock.configure)
			startOps(node, set(key, "0"))
			startOps(node, incr(key))
			for range 7 {
				startOps(node, map[bool]kv.Op{true: get(key), false: incr(key)}[areReads])
			}
			time.Sleep(300 * ms)
			clock.pause.Store(int64(50 * ms)) // The slow log reads the clock for the first task of the second round
			time.Sleep(110 * ms)
			returning := map[bool]int{true: 1, false: 6}[areReads]
			for range returning - 1 {
				startOps(node, incr(key))
			}
			if res, took := runTimed(node, incr(key)); res[0].Status != kv.OK || took != 240*ms {
				t.Errorf("reads: %t: got %s after %v", areReads, formatResult(res[0]), took)
			}
		})
	}
}

// The pauses make writers return before, with and after the timer. Lost messages make some of them time out.
func TestHotKeyCountsEachIncrementOnce(t *testing.T) {
	for seed := range uint64(10) {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, seed, 0.05)
			key := c.keyOfFirstNode()
			var counts sync.Map
			var acknowledged, inDoubt atomic.Uint64
			var clients sync.WaitGroup
			for client := range 40 {
				clients.Go(func() {
					for i := range 30 {
						switch res := runOps(c.Nodes[0].Coordinator, incr(key))[0]; res.Status {
						case kv.OK:
							acknowledged.Add(1)
							if _, isRepeated := counts.LoadOrStore(res.Number, true); isRepeated {
								t.Errorf("seed %d: two increments returned %d", seed, res.Number)
							}
						case kv.InDoubt:
							inDoubt.Add(1)
						default:
						}
						time.Sleep(time.Duration((client%2+i)%7) * time.Millisecond)
					}
				})
			}
			clients.Wait()
			if acknowledged.Load() == 0 {
				t.Errorf("seed %d: no increment succeeded", seed)
			}
			for n := range counts.Range {
				if limit := acknowledged.Load() + inDoubt.Load(); n.(uint64) > limit {
					t.Errorf("seed %d: got the count %d after %d increments", seed, n, limit)
				}
			}
			time.Sleep(time.Minute) // Lets the late messages arrive
		})
	}
}
