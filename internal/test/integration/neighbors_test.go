package integration_test

import (
	"fmt"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/health/verdict"
	"unkai/internal/node"
)

// While a node is down, a cache's tombstones must not take the space of durable keys.
func TestTombstonesOfCacheAreLimited(t *testing.T) {
	for name, req := range map[string]api.NamespaceRequest{
		"strong": {R: 2, W: 2}, "always writable": {R: 1, W: 1}, "hash tags": {R: 2, W: 2, HashTags: new(true)},
	} {
		t.Run(name, func(t *testing.T) {
			runVirtual(t, func(t *testing.T) {
				all := startCluster(t, 3, func(c *node.Config) { c.MemoryBytes = 8 << 20 })
				req.Action, req.Prefix, req.MaxBytes, req.Evict = "set", "c:", new(int64(50_000)), new(true)
				setNamespace(t, all[0], req)
				time.Sleep(5 * time.Second)
				stop(t, all[2])
				conn := dial(t, all[0])
				keyOf := func(i int) string { return "c:{" + paddedValue(fmt.Sprint(i), 200) + "}x" }
				const maxKeys = 10_000 // Their tombstones would take half of the store
				stored := 0
				for stored < maxKeys && conn.setSized(keyOf(stored), 0, 100) == "STORED" {
					stored++
					time.Sleep(time.Millisecond)
				}
				if stored < 1000 || stored == maxKeys {
					t.Fatalf("the cache accepted %d keys", stored)
				}
				conn.mustSetSized(keyOf(stored-1), 0, 200)
				conn.mustSetSized("durable", 0, 500_000)
				if conn.has(keyOf(0)) {
					t.Error("an evicted key has returned")
				}
				for i := range 40 {
					conn.setSized(keyOf(maxKeys+i), 0, 100)
					time.Sleep(300 * time.Millisecond)
				}
				s := expectVerdict(t, api.HealthCritical, "node_down", all[:2]...)
				checkContains(t, s.NextStep.Action, "start "+all[2].ID().String())
				checkContains(t, fmt.Sprint(s.Consequences), `rejecting new keys ("c:")`)
				if blocker, isBlocked := verdict.FindRestartBlocker(s.Findings, "" /* node */); isBlocked {
					t.Errorf("restarts are blocked by %+v", blocker)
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
