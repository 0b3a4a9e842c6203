package integration_test

import (
	"fmt"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
	"unkai/internal/store/memory"
)

func startSmallMemoryNode(t *testing.T) *node.Node {
	t.Helper()
	c := testConfig(t, node.StoreMemory)
	c.MemoryBytes = 8 << 20
	return start(t, c)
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

// Keys in all buckets expire at once in three distant zones. Purging them must not start repairs.
func TestSweeperKeepsUpAtDistance(t *testing.T) {
	for _, prefix := range []string{"strong:", "cart:"} {
		t.Run(prefix, func(t *testing.T) {
			runVirtual(t, func(t *testing.T) {
				c := startZonedCluster(t)
				setCartQuorum(t, c.nodes[0], 1, 1)
				time.Sleep(time.Second)
				const keys, batch = 2000, 200
				expiry := time.Now().Add(10 * time.Second)
				for i := range keys / batch {
					if stored := setKeys(t, c.nodes[0], fmt.Sprint(prefix, i, ":"), batch, int(expiry.Unix()), 1); stored != batch {
						t.Fatalf("stored %d of %d keys", stored, batch)
					}
				}
				sum := func(field func(api.Status) int64) (total int64) {
					for _, n := range c.nodes {
						total += field(n.Status())
					}
					return total
				}
				time.Sleep(time.Until(expiry) + 3*time.Second)
				if items := sum(func(s api.Status) int64 { return s.Store.Items }); items > 0 {
					t.Errorf("%d items remain", items)
				}
				time.Sleep(40 * time.Second)
				if tombstones := sum(func(s api.Status) int64 { return s.Store.Tombstones }); tombstones > 0 {
					t.Errorf("%d tombstones remain", tombstones)
				}
				if rounds := sum(func(s api.Status) int64 { return s.Repair.Rounds + s.Repair.RecordsInstalled }); rounds > keys/100 {
					t.Errorf("repair handled %d keys", rounds)
				}
			})
		})
	}
}

// A full node cannot expire the keys that it has rejected, so the other replicas must.
func TestKeysExpireWhileOneNodeIsFull(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		var disks []*fullDisk
		all := startCluster(t, 3, func(c *node.Config) {
			e, err := memory.Open(memory.Config{Buckets: c.Buckets})
			if err != nil {
				t.Fatal(err)
			}
			disks = append(disks, &fullDisk{Engine: e})
			c.Engine = disks[len(disks)-1]
		})
		time.Sleep(time.Second)
		before := disks[1].Stats().Items
		disks[0].full.Store(true)
		if stored := setKeys(t, all[1], "session", 300, 5, 10); stored != 300 {
			t.Fatalf("stored %d of 300 keys", stored)
		}
		time.Sleep(time.Minute)
		for i, d := range disks {
			if s := d.Stats(); s.Items != before || s.Tombstones > 0 {
				t.Errorf("node %d has %d expired items and %d tombstones", i, s.Items-before, s.Tombstones)
			}
		}
	})
}
