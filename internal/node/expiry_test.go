package node_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"unkai/internal/node"
)

func startSmallMemoryNode(t *testing.T) *node.Node {
	t.Helper()
	c := testConfig(t, node.StoreMemory)
	c.MemoryBytes = 8 << 20
	return start(t, c)
}

// setKeys sends n pipelined sets, and returns how many were stored.
func setKeys(t *testing.T, to *node.Node, prefix string, n, ttl, size int) int {
	t.Helper()
	var requests strings.Builder
	for i := range n {
		fmt.Fprintf(&requests, "set %s%d 0 %d %d\r\n%s\r\n", prefix, i, ttl, size, strings.Repeat("v", size))
	}
	return strings.Count(sendCommands(t, to, requests.String()+"mn\r\n", "MN"), "STORED\r\n")
}

func TestDeadDataNeverRejectsWrites(t *testing.T) {
	for _, c := range []struct {
		name      string
		size, ttl int
		nextSize  int
	}{{"expired", 10_000, 1, 10_000}, {"expired small values", 300, 1, 500_000}, {"flushed", 10_000, 0, 10_000}} {
		t.Run(c.name, func(t *testing.T) {
			runVirtual(t, func(t *testing.T) {
				n := startSmallMemoryNode(t)
				time.Sleep(500 * time.Millisecond) // The writes below come between two rounds of the sweeper
				for i := 0; setKeys(t, n, fmt.Sprint("burst", i, ":"), 200, c.ttl, c.size) > 0; i++ {
					if i > 1000 {
						t.Fatal("the store did not fill up")
					}
				}
				if c.ttl == 0 {
					sendCommands(t, n, "flush_all\r\n", "OK")
				}
				time.Sleep(time.Duration(c.ttl) * time.Second)
				want := (6 << 20) / c.nextSize
				if stored := setKeys(t, n, "next", want, 0, c.nextSize); stored != want {
					t.Errorf("stored %d of %d values", stored, want)
				}
			})
		})
	}
}

// The live keys take 6 of 8 MB, and one second of expired keys does not fit beside them.
func TestShortTTLsNeverFillStore(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		n := startSmallMemoryNode(t)
		for i := range 60 {
			if stored := setKeys(t, n, fmt.Sprint(i, ":"), 60, 1, 10_000); stored != 60 {
				t.Fatalf("step %d: stored %d of 60 values", i, stored)
			}
			time.Sleep(100 * time.Millisecond)
		}
	})
}
