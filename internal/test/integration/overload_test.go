package integration_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/node"
	"unkai/internal/store"
	"unkai/internal/store/memory"
)

// serialDisk completes 500 writes per second, in order.
type serialDisk struct {
	store.Engine
	mu     sync.Mutex
	freeAt time.Time
}

func (d *serialDisk) Write(w *store.Write) {
	d.mu.Lock()
	delay := max(time.Until(d.freeAt), 0) + 2*time.Millisecond
	d.freeAt = time.Now().Add(delay)
	d.mu.Unlock()
	w.Callback = delayedCallback{w.Callback, delay}
	d.Engine.Write(w)
}

type delayedCallback struct {
	next  store.WriteCallback
	delay time.Duration
}

func (c delayedCallback) WriteDone(w *store.Write) {
	w.Callback = c.next
	if w.Err != nil { // A rejection must be reported before Write returns
		c.next.WriteDone(w)
		return
	}
	time.AfterFunc(c.delay, func() { c.next.WriteDone(w) })
}

func TestRepairAndExpiryProgressUnderConstantOverload(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		var disks []*fullDisk
		all := startCluster(t, 3, func(c *node.Config) {
			e, err := memory.Open(memory.Config{Buckets: c.Buckets})
			if err != nil {
				t.Fatal(err)
			}
			disks = append(disks, &fullDisk{Engine: e})
			c.Engine = &serialDisk{Engine: disks[len(disks)-1]}
		})
		time.Sleep(time.Second)
		const clients, depth, missed, expiring = 240, 8, 200, 300
		want := disks[0].Stats().Items + clients*depth + missed
		stored := setKeys(t, all[1], "expiring", expiring, 20, 10)
		disks[0].full.Store(true)
		if stored += setKeys(t, all[1], "missed", missed, 0, 10); stored != expiring+missed {
			t.Fatalf("stored %d of %d keys", stored, expiring+missed)
		}

		var load sync.WaitGroup
		var isDone atomic.Bool
		defer load.Wait()
		defer isDone.Store(true)
		for i := range clients {
			conn := dial(t, all[i%len(all)])
			var keys []string
			for k := range depth {
				keys = append(keys, fmt.Sprint("load", i, ":", k))
			}
			load.Go(func() {
				for !isDone.Load() {
					conn.setPipelined(keys, 10)
				}
			})
		}
		time.Sleep(5 * time.Second)
		disks[0].full.Store(false)
		isOverloaded := func(n *node.Node) bool {
			return strings.Contains(fetchBody(t, n, "/metrics"), "\nunkai_overloaded 1\n")
		}
		for second := 0; ; second++ {
			if !slices.ContainsFunc(all, isOverloaded) {
				t.Fatalf("no node is overloaded in second %d", second)
			}
			var items [3]int64
			for i, d := range disks {
				items[i] = d.Stats().Items
			}
			if items == [3]int64{want, want, want} {
				t.Logf("repair and expiry finished in second %d", second)
				break
			}
			if second == 120 {
				t.Fatalf("the nodes have %v items, want %d", items, want)
			}
			time.Sleep(time.Second)
		}
		if len(fetchNodes(t, all[0]).FaultTolerance.Overloaded) == 0 {
			t.Error("the list of nodes shows no overload")
		}
	})
}
