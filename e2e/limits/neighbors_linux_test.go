package limits

import (
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"unkai/e2e/internal/cgroup"
	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/mount"
	"unkai/internal/test/redistest"
)

// setMany pipelines sets of the keys from first up to end, and returns how many were stored.
func setMany(t *testing.T, conn *harness.Conn, prefix string, first, end, size int) (stored int) {
	t.Helper()
	var request []byte
	for i := first; i < end; i++ {
		request = fmt.Appendf(request, "set %s%d 0 0 %d\r\n%s\r\n", prefix, i, size, strings.Repeat("x", size))
	}
	return strings.Count(conn.MustRequest(t, string(request)), "STORED")
}

// While a node is down, the tombstones of a small cache leave the space for durable keys.
func TestCacheDoesNotFillStoreWhileNodeIsDown(t *testing.T) {
	harness.RequireIdleMachine(t)
	for store, flags := range map[string][]string{"disk": nil, "memory": {"--store", "memory", "--memory", "16MiB"}} {
		t.Run(store, func(t *testing.T) {
			c := &harness.Cluster{T: t, Flags: flags}
			for i := range 3 {
				c.Members = append(c.Members, &harness.Member{Dir: filepath.Join(mount.Tmpfs(t, 160<<20), "data")})
				c.StartNode(i, c.Members[0].Peer)
			}
			c.AwaitStable(3)
			c.MustRunCLI(c.Members[0], "namespace", "set", "cache:", "--max-bytes", "1MiB", "--evict")
			c.KillLastNode()
			conn := harness.Connect(t, c.Members[0].Process)
			prefix := "cache:" + strings.Repeat("k", 200)
			const step, maxKeys = 500, 250_000
			keys := 0
			for keys < maxKeys && setMany(t, conn, prefix, keys, keys+step, 100) > 0 {
				keys += step
			}
			t.Logf("the cache accepted about %d keys", keys)
			if stored := setMany(t, conn, "durable:", 0, 4000, 1000); stored != 4000 {
				t.Fatalf("%d of 4000 durable keys were stored", stored)
			}
			conn.ExpectReply(t, "delete durable:0\r\n", "DELETED")
			c.StartNode(2, "")
			c.AwaitStable(3)
			harness.Eventually(t, "the cache accepts new keys", func() error {
				if setMany(t, conn, prefix, maxKeys, maxKeys+1, 100) == 0 {
					return harness.ErrNotYet
				}
				return nil
			})
		})
	}
}

// A thousand clients request the largest reply of a protocol, and never read it.
func TestUnreadRepliesStayWithinMemoryLimit(t *testing.T) {
	harness.RequireIdleMachine(t)
	group := cgroup.New(t, "memory")
	group.LimitMemory(1 << 30)
	m, redisAddr := &harness.Member{Dir: t.TempDir(), CommandPrefix: group.CommandPrefix()}, harness.FreeAddr(t)
	c := &harness.Cluster{T: t, Members: []*harness.Member{m}, UseDefaultTimeout: true}
	c.Flags = []string{"--redis", redisAddr, "--max-connections", "2000"}
	c.StartNode(0, "")
	redis, bystander := redistest.Dial(t, redisAddr), harness.Connect(t, m.Process)
	for range 5 {
		redis.Do(append([]string{"RPUSH", "list"}, slices.Repeat([]string{"x"}, 100_000)...)...)
	}
	redis.Want("LLEN list", ":500000")
	setMany(t, bystander, "large", 0, 1, 1_000_000)
	for _, load := range []struct{ name, addr, request string }{
		{"range", redisAddr, "LRANGE list 0 -1\r\n"},
		{"transaction", redisAddr, "MULTI\r\nLRANGE list 0 -1\r\nEXEC\r\n"},
		{"script", redisAddr, "EVAL \"return redis.call('LRANGE', KEYS[1], 0, -1)\" 1 list\r\n"},
		{"mget", redisAddr, "MGET" + strings.Repeat(" large0", 100) + "\r\n"},
		{"memcached", m.Addr, "get" + strings.Repeat(" large0", 100) + "\r\n"},
		{"http", m.HTTPAddr, strings.Repeat("GET /v1/keys/large0 HTTP/1.1\r\nHost: localhost\r\n\r\n", 20)},
	} {
		t.Run(load.name, func(t *testing.T) {
			clients := 1000
			if load.addr == m.HTTPAddr {
				clients = 200 // The port limits its connections
			}
			for range clients {
				conn, err := net.Dial("tcp", load.addr)
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()
				if _, err := conn.Write([]byte(load.request)); err != nil {
					t.Fatal(err)
				}
			}
			var peak int64
			for range 100 {
				bystander.ExpectReply(t, "set small 0 0 1\r\nx\r\n", "STORED")
				peak = max(peak, m.ResidentBytes(t))
				harness.Pause(50 * time.Millisecond)
			}
			t.Logf("the node used up to %d MiB", peak>>20)
		})
	}
}

// startNamespaces starts a node with some other keys, and with 100 full namespaces that have the given flags.
func startNamespaces(t *testing.T, flags ...string) (m *harness.Member, conn *harness.Conn, prefixes []string) {
	c := &harness.Cluster{T: t, Flags: []string{"--flush-prefix", "noisy:"}}
	c.GrowTo(1)
	m = c.Members[0]
	conn = harness.Connect(t, m.Process)
	c.MustRunCLI(m, "namespace", "set", "noisy:", "--evict")
	for i := range 100 {
		prefixes = append(prefixes, fmt.Sprint("tenant", i, ":"))
		c.MustRunCLI(m, append([]string{"namespace", "set", prefixes[i], "--max-bytes", "100k"}, flags...)...)
	}
	for i := 0; i < 50_000; i += 1000 {
		setMany(t, conn, "other:", i, i+1000, 10)
	}
	for _, prefix := range prefixes {
		setMany(t, conn, prefix, 0, 120, 1000)
	}
	return m, conn, prefixes
}

func TestFlushStallsNoOtherCache(t *testing.T) {
	harness.RequireIdleMachine(t)
	_, conn, prefixes := startNamespaces(t, "--evict")
	next := 1000
	fillAll := func() error {
		rejected := 0
		for _, prefix := range prefixes {
			rejected += 10 - setMany(t, conn, prefix, next, next+10, 1000)
		}
		next += 10
		if rejected > 0 {
			return fmt.Errorf("%d writes were rejected", rejected)
		}
		return nil
	}
	harness.Eventually(t, "the caches have found their keys", fillAll)
	for range 5 {
		conn.ExpectReply(t, "flush_all\r\n", "OK")
		if err := fillAll(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestFlushesSuspendNoOtherLimit(t *testing.T) {
	c := &harness.Cluster{T: t, Flags: []string{"--flush-prefix", "noisy:1"}}
	c.GrowTo(1)
	m := c.Members[0]
	conn, flusher := harness.Connect(t, m.Process), harness.Connect(t, m.Process)
	c.MustRunCLI(m, "namespace", "set", "noisy:", "--evict")
	setMany(t, conn, "other:", 0, 5000, 10)
	c.MustRunCLI(m, "namespace", "set", "quiet:", "--max-bytes", "100k")
	var flushes sync.WaitGroup
	flushes.Go(func() {
		for range 20 {
			if reply, err := flusher.TryRequest("flush_all\r\n"); err != nil || reply != "OK" {
				t.Errorf("flush_all: %q, %v", reply, err)
			}
		}
	})
	stored := setMany(t, conn, "quiet:", 0, 1000, 1000)
	flushes.Wait()
	if stored < 90 || stored > 110 {
		t.Errorf("the namespace accepted %d values of 1,000 bytes", stored)
	}
}

// A rejected write makes the node look for expired keys. It must not read every bucket's index for that.
func TestFullNamespacesAreCheap(t *testing.T) {
	harness.RequireIdleMachine(t)
	m, conn, prefixes := startNamespaces(t)
	measure := func(prefixOf func(i int) string, want int) time.Duration {
		before, err := m.CPUTime()
		if err != nil {
			t.Fatal(err)
		}
		for i := range 200 {
			if stored := setMany(t, conn, prefixOf(i), 1000+i, 1001+i, 2000); stored != want {
				t.Fatalf("%s: %d writes were stored", prefixOf(i), stored)
			}
			harness.Pause(10 * time.Millisecond)
		}
		after, err := m.CPUTime()
		if err != nil {
			t.Fatal(err)
		}
		return after - before
	}
	stored := measure(func(int) string { return "other:" }, 1)
	rejected := measure(func(i int) string { return prefixes[i%len(prefixes)] }, 0)
	t.Logf("CPU time for 200 writes: %v if they are stored, and %v if they are rejected", stored, rejected)
	if rejected > 2*stored {
		t.Error("a rejected write costs too much")
	}
}
