package integration_test

import (
	"fmt"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
)

// While a node is down, a cache's tombstones must not take the space of durable keys.
func TestTombstonesOfCacheAreLimited(t *testing.T) {
	for name, quorum := range map[string]int{"strong": 2, "always writable": 1} {
		t.Run(name, func(t *testing.T) {
			runVirtual(t, func(t *testing.T) {
				const storeBytes = 8 << 20
				all := startCluster(t, 3, func(c *node.Config) { c.MemoryBytes = storeBytes })
				setNamespace(t, all[0], api.NamespaceRequest{
					Action: "set", Prefix: "c:", R: quorum, W: quorum, MaxBytes: new(int64(20_000)), Evict: new(true),
				})
				time.Sleep(5 * time.Second)
				stop(t, all[2])
				conn := dial(t, all[0])
				keyOf := func(i int) string { return paddedValue(fmt.Sprint("c:", i), 200) }
				stored := 0
				for stored < 2000 && conn.setSized(keyOf(stored), 0, 100) == "STORED" {
					stored++
					time.Sleep(time.Millisecond)
				}
				if stored < 800 || stored == 2000 { // 900 tombstones take a twentieth of the store
					t.Fatalf("the cache accepted %d keys", stored)
				}
				conn.mustSetSized(keyOf(stored-1), 0, 200)
				conn.mustSetSized("durable", 0, 500_000)
				if conn.has(keyOf(0)) {
					t.Error("an evicted key has returned")
				}
			})
		})
	}
}

// A new limit takes effect although another tenant flushes its prefix all the time.
func TestFlushesSuspendNoOtherLimit(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		n := startCluster(t, 1, func(c *node.Config) { c.FlushPrefix = "noisy:" })[0]
		conn := dial(t, n)
		setNamespace(t, n, api.NamespaceRequest{Action: "set", Prefix: "noisy:", Evict: new(true)})
		setNamespace(t, n, api.NamespaceRequest{Action: "set", Prefix: "quiet:", MaxBytes: new(int64(10_000))})
		stored := 0
		for i := range 30 {
			if got := conn.roundTrip("flush_all\r\n"); got != "OK" {
				t.Fatal(got)
			}
			if conn.setSized(fmt.Sprintf("quiet:%04d", i), 0, 990) == "STORED" {
				stored++
			}
		}
		if stored != 10 {
			t.Errorf("the namespace accepted %d keys of 1,000 bytes", stored)
		}
	})
}
