package integration_test

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
	"unkai/internal/test/testenv"
)

const outOfMemory = "SERVER_ERROR out of memory storing object"

// inBothModes runs a test on three nodes, where namespace "c:" is strong or always writable and has
// the settings of req.
func inBothModes(t *testing.T, req api.NamespaceRequest, test func(t *testing.T, all []*node.Node)) {
	for name, quorum := range map[string]int{"strong": 2, "always writable": 1} {
		t.Run(name, func(t *testing.T) {
			runVirtual(t, func(t *testing.T) {
				_, all := startThreeMembers(t, node.StoreMemory)
				req := req
				req.Action, req.Prefix, req.R, req.W = "set", "c:", quorum, quorum
				setNamespace(t, all[0], req)
				time.Sleep(5 * time.Second) // The nodes count the namespace.
				test(t, all)
			})
		})
	}
}

func (c *client) setSized(key string, ttl, size int) string {
	c.t.Helper()
	return c.roundTrip(fmt.Sprintf("set %s 0 %d %d\r\n%s\r\n", key, ttl, size, strings.Repeat("x", size)))
}

func (c *client) mustSetSized(key string, ttl, size int) {
	c.t.Helper()
	if got := c.setSized(key, ttl, size); got != "STORED" {
		c.t.Fatalf("set %s: %s", key, got)
	}
}

func (c *client) has(key string) bool { return c.roundTrip("mg "+key+"\r\n") == "HD" }

// countEvictions sums the evictions that the stats command reports.
func countEvictions(t *testing.T, all ...*node.Node) (total int) {
	for _, n := range all {
		_, rest, _ := strings.Cut(sendCommands(t, n, "stats\r\n", "END"), "STAT evictions ")
		count, err := strconv.Atoi(strings.Fields(rest)[0])
		if err != nil {
			t.Fatal(err)
		}
		total += count
	}
	return total
}

// putOverHTTP returns the status of a PUT. It omits a body that the server rejects unread.
func putOverHTTP(t *testing.T, n *node.Node, key string, size int) int {
	conn, err := dialTCP(t, n.HTTPAddr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	request := fmt.Sprintf("PUT /v1/keys/%s HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n", key, size)
	if size <= 1<<20 {
		request += strings.Repeat("x", size)
	}
	if _, err := io.WriteString(conn, request); err != nil {
		t.Fatal(err)
	}
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	return resp.StatusCode
}

func TestMaxTTL(t *testing.T) {
	inBothModes(t, api.NamespaceRequest{MaxTTLSeconds: new(int64(60))}, func(t *testing.T, all []*node.Node) {
		for i, n := range all { // Two of the nodes forward each request.
			conn := dial(t, n)
			for j, request := range []string{"set K 0 0 1\r\n1", "touch K 0", "mg K T3600", "ms K 1 T0\r\n1", "delete K", "ma K N0"} {
				conn.roundTrip(strings.ReplaceAll(request, "K", fmt.Sprint("c:", i)) + "\r\n")
				if got := conn.roundTrip(fmt.Sprintf("mg c:%d t\r\n", i)); got != "HD t60" && j != 4 {
					t.Errorf("after %q: %s", request, got)
				}
			}
		}
		conn := dial(t, all[0])
		for _, c := range [][2]string{ // The reply reports the stored TTL, not the requested one.
			{"mg c:0 T3600 t", "HD t60"}, {"mg c:0 T0 t", "HD t60"}, {"mg c:0 T5 t", "HD t5"}, {"ma c:0 T0 t", "HD t60"},
			{"ma c:counter N0 t", "HD t60"}, {"mg c:created N3600 t", "HD t60 W"},
		} {
			if got := conn.roundTrip(c[0] + "\r\n"); got != c[1] {
				t.Errorf("%s: got %s, want %s", c[0], got, c[1])
			}
		}
		conn.mustSetSized("c:short", 5, 1)
		conn.mustSetSized("other", 0, 1)
		putOverHTTP(t, all[1], "c:http", 1)
		for key, want := range map[string]string{"c:short": "HD t5", "other": "HD t-1", "c:http": "HD t60"} {
			if got := conn.roundTrip("mg " + key + " t\r\n"); got != want {
				t.Errorf("%s: %s, want %s", key, got, want)
			}
		}
	})
}

func TestMaxBytesRejectsGrowth(t *testing.T) {
	inBothModes(t, api.NamespaceRequest{MaxBytes: new(int64(10_000))}, func(t *testing.T, all []*node.Node) {
		conn := dial(t, all[0])
		for i := range 10 { // Each key takes 1,000 bytes.
			conn.mustSetSized(fmt.Sprint("c:", i), 100*min(i, 1), 997)
		}
		time.Sleep(time.Second)
		for _, n := range all {
			if got := dial(t, n).setSized("c:0", 0, 998); got != outOfMemory || len(conn.get("c:0")) != 997 {
				t.Errorf("a growing set: %s", got)
			}
		}
		if got := putOverHTTP(t, all[1], "c:new", 1); got != http.StatusInsufficientStorage {
			t.Errorf("HTTP status %d", got)
		}
		conn.mustSetSized("other", 0, 20_000)
		conn.mustSetSized("c:0", 0, 997)
		conn.mustSetSized("c:0", 0, 500)
		time.Sleep(99*time.Second + time.Millisecond) // Nine keys have just expired.
		conn.mustSetSized("c:big", 0, 9000)
		if got := conn.roundTrip("delete c:0\r\n"); got != "DELETED" || countEvictions(t, all...) != 0 {
			t.Errorf("%s, %d evictions", got, countEvictions(t, all...))
		}
	})
}

// Every node evicts, but only one of them serves the reads of the hot key.
func TestCacheEvictsLeastRecentlyUsed(t *testing.T) {
	inBothModes(t, api.NamespaceRequest{MaxBytes: new(int64(100_000)), Evict: new(true)}, func(t *testing.T, all []*node.Node) {
		setNamespace(t, all[0], api.NamespaceRequest{Action: "set", Prefix: "c:keep:", Evict: new(false)})
		time.Sleep(5 * time.Second)
		conn := dial(t, all[0])
		conn.mustSetSized("c:keep:1", 500, 1000)
		conn.mustSetSized("other", 500, 1000)
		conn.mustSetSized("c:hot", 500, 1000)
		const keys = 300
		for i := range keys {
			conn.mustSetSized(fmt.Sprint("c:", i), 1000*(i%2), 1000)
			conn.get("c:hot")
			time.Sleep(5 * time.Millisecond)
		}
		time.Sleep(time.Second)
		kept := 0
		for i := range keys {
			if conn.has(fmt.Sprint("c:", i)) {
				kept++
			} else if kept > 0 {
				t.Errorf("c:%d was evicted before an older key", i)
			}
		}
		if evicted := countEvictions(t, all...); kept < 85 || kept > 95 || evicted != keys-kept || !conn.has("c:hot") {
			t.Errorf("%d keys remain after %d evictions", kept, evicted)
		}
		if list, err := all[1].Operator().Namespaces(t.Context()); err != nil || list.Namespaces[1].Evictions != int64(keys-kept) {
			t.Errorf("%+v, %v", list, err)
		}
		for i := range keys {
			conn.mustSetSized(fmt.Sprint("c:lasting", i), 0, 1000)
			time.Sleep(5 * time.Millisecond)
		}
		conn.mustSetSized("c:large", 0, 60_000)
		if conn.has(fmt.Sprint("c:", keys-1)) || !conn.has("c:keep:1") || !conn.has("other") {
			t.Error("the wrong keys remain")
		}
	})
}

func TestEvictionsAndExpirationsAreNotClientOperations(t *testing.T) {
	inBothModes(t, api.NamespaceRequest{Evict: new(true)}, func(t *testing.T, all []*node.Node) {
		const keys = 100
		conn := dial(t, all[0])
		for i := range keys {
			conn.mustSetSized(fmt.Sprint("c:", i), 200, 1000)
		}
		time.Sleep(2 * time.Minute)
		countForwarded := func() (total int64) {
			for _, n := range all {
				total += n.Status().Operations.Forwarded
			}
			return total
		}
		forwarded := countForwarded()
		setNamespace(t, all[0], api.NamespaceRequest{Action: "set", Prefix: "c:", MaxBytes: new(int64(50_000))})
		time.Sleep(6 * time.Second)
		for _, n := range all {
			if latencies := n.Status().Latencies; *latencies != (api.Latencies{}) {
				t.Errorf("got client latencies without clients: %+v", *latencies)
			}
		}
		time.Sleep(2 * time.Minute) // The remaining keys expire.
		list, err := all[0].Operator().Namespaces(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if ns := list.Namespaces[1]; ns.Keys != 0 || ns.Evictions < keys/2 || ns.Operations != keys || countForwarded() != forwarded {
			t.Errorf("got %d more forwarded operations and %+v, want 0 and %d operations", countForwarded()-forwarded, ns, keys)
		}
	})
}

func TestRejectedSetRemovesOldValueOfCache(t *testing.T) {
	inBothModes(t, api.NamespaceRequest{MaxBytes: new(int64(10_000)), Evict: new(true)}, func(t *testing.T, all []*node.Node) {
		const tooLarge = 1<<20 + 1
		value := strings.Repeat("x", tooLarge)
		for name, reject := range map[string]func(key string){
			"text": func(key string) { dial(t, all[1]).setSized(key, 0, tooLarge) },
			"meta": func(key string) { dial(t, all[1]).roundTrip(fmt.Sprintf("ms %s %d\r\n%s\r\n", key, tooLarge, value)) },
			"HTTP": func(key string) { putOverHTTP(t, all[1], key, tooLarge) },
			"binary": func(key string) {
				packet := append([]byte{0x80, 1, 0, byte(len(key)), 8}, make([]byte, 27)...)
				binary.BigEndian.PutUint32(packet[8:], uint32(8+len(key)+tooLarge))
				conn := dial(t, all[1])
				if _, err := io.WriteString(conn.c, string(packet)+key+value); err != nil {
					t.Fatal(err)
				}
				if _, err := io.ReadFull(conn.r, packet[:24]); err != nil || packet[7] != 3 {
					t.Errorf("status %d, %v", packet[7], err)
				}
			},
		} {
			conn := dial(t, all[0])
			for key, remains := range map[string]bool{"c:k": false, "other": true} {
				conn.set(key, "old")
				if reject(key); conn.has(key) != remains {
					t.Errorf("%s: %s exists: %t", name, key, !remains)
				}
			}
		}
		conn := dial(t, all[2])
		conn.set("c:k", "old")
		conn.set("c:bystander", "old")
		if got := conn.roundTrip(fmt.Sprintf("set c:k 0 0 20000\r\n%s\r\nmg c:k\r\n", value[:20_000])); got != outOfMemory || conn.roundTrip("") != "EN" || !conn.has("c:bystander") {
			t.Errorf("a value above the limit: %s", got)
		}
	})
}

// One node has a small store. While clients overfill it with cache keys, every set succeeds, no node
// loses a key outside the cache, and a cache key has its last value or none.
func TestFullStoreEvictsOnlyCaches(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		var all []*node.Node
		for _, memory := range []int64{64 << 20, 64 << 20, 8 << 20} {
			cfg := testConfig(t, node.StoreMemory)
			cfg.MemoryBytes, cfg.Buckets = memory, 64
			if len(all) > 0 {
				cfg.Join = []string{all[0].PeerAddr()}
			}
			all = append(all, start(t, cfg))
		}
		awaitSettled(t, 3, all...)
		setNamespace(t, all[0], api.NamespaceRequest{Action: "set", Prefix: "c:", Evict: new(true)})
		setNamespace(t, all[0], api.NamespaceRequest{Action: "set", Prefix: "e:", R: 1, W: 1, Evict: new(true)})
		setNamespace(t, all[0], api.NamespaceRequest{Action: "set", Prefix: "c:keep:", R: 2, W: 3}) // Needs the small node
		const keys, size = 400, 15_000
		var wg sync.WaitGroup
		for i, prefix := range []string{"c:", "e:", "c:lasting:", "c:keep:"} {
			conn := dial(t, all[i%2])
			wg.Go(func() {
				for k := range keys {
					ttl, size := 1000+k, size
					switch prefix {
					case "c:lasting:":
						ttl = 0
					case "c:keep:":
						ttl, size = 500, 1000
					}
					if got := conn.setSized(fmt.Sprint(prefix, k), ttl, size); got != "STORED" {
						t.Errorf("%s%d: %s", prefix, k, got)
						return
					}
					time.Sleep(20 * time.Millisecond)
				}
			})
		}
		wg.Wait()
		time.Sleep(time.Second)
		// Repair delivers the writes that the small node rejected, and that node evicts keys to make
		// room. Reads start such repairs, so a count is valid only if no eviction follows it.
		conn := dial(t, all[2])
		for range 3 {
			evicted, kept := countEvictions(t, all[2]), 0
			for k := range keys {
				if len(conn.get(fmt.Sprint("c:keep:", k))) != 1000 {
					t.Errorf("c:keep:%d is lost", k)
				}
				for _, prefix := range []string{"c:", "e:", "c:lasting:"} {
					if conn.has(fmt.Sprint(prefix, k)) {
						kept++
					}
				}
			}
			if time.Sleep(time.Minute); countEvictions(t, all...) != evicted {
				continue
			}
			if kept*size < 2<<20 || evicted != 3*keys-kept {
				t.Errorf("%d cache keys remain after %d evictions by the full node", kept, evicted)
			}
			return
		}
		t.Error("evictions continue without writes, or a node with free space evicted keys")
	})
}

// Once a change that protects keys has returned, none of them is evicted, although eviction had
// already chosen them.
func TestProtectedKeysAreNoLongerEvicted(t *testing.T) {
	inBothModes(t, api.NamespaceRequest{MaxBytes: new(int64(100_000)), Evict: new(true)}, func(t *testing.T, all []*node.Node) {
		conn := dial(t, all[0])
		for i := range 150 {
			conn.mustSetSized(fmt.Sprint("c:a:", i), 1000+i, 1000)
		}
		setNamespace(t, all[1], api.NamespaceRequest{Action: "set", Prefix: "c:a:", Evict: new(false)})
		countProtected := func() (n int) {
			for i := range 150 {
				if conn.has(fmt.Sprint("c:a:", i)) {
					n++
				}
			}
			return n
		}
		protected, evicted := countProtected(), countEvictions(t, all...)
		for i := range 300 {
			conn.mustSetSized(fmt.Sprint("c:b:", i), 5000, 1000)
			time.Sleep(20 * time.Millisecond)
		}
		if got := countProtected(); got != protected || protected < 80 || countEvictions(t, all...) < evicted+200 {
			t.Errorf("%d of %d protected keys remain after %d evictions", got, protected, countEvictions(t, all...)-evicted)
		}
	})
}

func TestStrongNamespaceOpensNoHintStore(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		n := start(t, testConfig(t, node.StoreDisk))
		setNamespace(t, n, api.NamespaceRequest{Action: "set", Prefix: "c:", Evict: new(true)})
		time.Sleep(5 * time.Second)
		env := envOf(t)
		env.mu.Lock()
		defer env.mu.Unlock()
		if len(env.stores) != 1 {
			t.Errorf("the node has opened %d stores", len(env.stores))
		}
	})
}

func TestCacheThroughGateway(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	n := start(t, testConfig(t, node.StoreDisk))
	setNamespace(t, n, api.NamespaceRequest{Action: "set", Prefix: "app:c:", MaxTTLSeconds: new(int64(3600)), Evict: new(true)})
	send := dialGateway(t, startGateway(t, n, "app:"))
	if got := send("set c:k 0 0 1\r\n1\r\nmg c:k t\r\nmn\r\n", "MN\r\n"); !strings.Contains(got, "HD t3") {
		t.Errorf("the TTL is not capped: %q", got)
	}
	got := send(fmt.Sprintf("set c:k 0 0 %d\r\n%s\r\nmg c:k\r\nmn\r\n", 1<<20+1, strings.Repeat("x", 1<<20+1)), "MN\r\n")
	if got != "SERVER_ERROR object too large for cache\r\nEN\r\nMN\r\n" {
		t.Errorf("%q", got)
	}
}
