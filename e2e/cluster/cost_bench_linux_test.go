package cluster

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"unkai/e2e/internal/harness"
	"unkai/internal/api"
)

const (
	costKeys        = 20_000
	costValueBytes  = 100
	costConnections = 32
	costWindow      = 8 * time.Second
	// costTurns divides the window if two clusters are compared, so that both see the same noise.
	costTurns = 16
	// costSettleTime is how long repair may still compare replicas after the last write.
	costSettleTime = 12 * time.Second
)

// costWorkload is one kind of operation at a fixed rate per second.
type costWorkload struct {
	name string
	rate int
	run  func(*memcache.Client) error
}

// Sets come last, because repair compares replicas for some time after them.
var costWorkloads = []costWorkload{
	{"get", 1000, func(c *memcache.Client) error {
		_, err := c.Get(costKey(rand.IntN(costKeys)))
		return err
	}},
	{"get100", 40, func(c *memcache.Client) error {
		keys, first := make([]string, 100), rand.IntN(costKeys-100)
		for i := range keys {
			keys[i] = costKey(first + i)
		}
		items, err := c.GetMulti(keys)
		if err == nil && len(items) != len(keys) {
			err = fmt.Errorf("got %d of %d keys", len(items), len(keys))
		}
		return err
	}},
	{"set", 500, func(c *memcache.Client) error { return setCostKey(c, rand.IntN(costKeys)) }},
}

func costKey(i int) string { return fmt.Sprint("key:", i) }

func setCostKey(c *memcache.Client, i int) error {
	return c.Set(&memcache.Item{Key: costKey(i), Value: make([]byte, costValueBytes)})
}

// BenchmarkCostPerOperation reports the CPU time of all servers and the requests between them for
// one client operation at a fixed rate, without the cost of the idle cluster. Clients connect to all
// nodes, or to one gateway. The nodes use the memory store.
//
// UNKAI_E2E_BINARY selects the binary. If UNKAI_E2E_BASELINE names a second one, its cluster takes
// short turns with the first. The results are medians over the iterations. Run it with
// -benchtime 1x, and select sizes as in -bench 'CostPerOperation/nodes=(3|8)$'.
func BenchmarkCostPerOperation(b *testing.B) {
	for _, size := range []int{3, 8, 16, 32} {
		b.Run(fmt.Sprint("nodes=", size), func(b *testing.B) {
			clusters := []*costCluster{startCostCluster(b, "", harness.BinaryPath(b), size)}
			if baseline := os.Getenv("UNKAI_E2E_BASELINE"); baseline != "" {
				clusters = append(clusters, startCostCluster(b, "baseline-", baseline, size))
			}
			time.Sleep(costSettleTime)
			for _, c := range clusters {
				c.idle = c.measureUsage(b, func() { time.Sleep(costWindow) })
			}
			b.Run("idle", func(b *testing.B) {
				b.ReportMetric(0, "ns/op")
				for _, c := range clusters {
					seconds := costWindow.Seconds() * float64(size)
					b.ReportMetric(c.idle.cpu.Seconds()*1e6/seconds, c.prefix+"cpu-µs/node-s")
					b.ReportMetric(float64(c.idle.requests)/seconds, c.prefix+"requests/node-s")
				}
			})
			for _, w := range costWorkloads {
				for _, via := range []string{"nodes", "gateway"} {
					b.Run(w.name+"/via="+via, func(b *testing.B) { reportCost(b, clusters, w, via == "gateway") })
				}
			}
		})
	}
}

func reportCost(b *testing.B, clusters []*costCluster, w costWorkload, viaGateway bool) {
	cpu, requests := make([][]float64, len(clusters)), make([][]float64, len(clusters))
	operations := w.rate * int(costWindow/time.Second)
	clientsOf := func(c *costCluster) []*memcache.Client {
		if viaGateway {
			return c.gatewayClients
		}
		return c.nodeClients
	}
	for _, c := range clusters {
		runAtRate(b, clientsOf(c), w, max(w.rate/2, len(clientsOf(c)))) // opens the connections
	}
	turns := 1
	if len(clusters) > 1 {
		turns = costTurns
	}
	for b.Loop() {
		used := make([]serverUsage, len(clusters))
		for range turns {
			for i, c := range clusters {
				turn := c.measureUsage(b, func() { runAtRate(b, clientsOf(c), w, operations/turns) })
				used[i].cpu, used[i].requests = used[i].cpu+turn.cpu, used[i].requests+turn.requests
			}
		}
		for i, c := range clusters {
			cpu[i] = append(cpu[i], (used[i].cpu-c.idle.cpu).Seconds()*1e6/float64(operations))
			requests[i] = append(requests[i], float64(used[i].requests-c.idle.requests)/float64(operations))
		}
	}
	b.ReportMetric(0, "ns/op")
	for i, c := range clusters {
		b.ReportMetric(slices.Sorted(slices.Values(cpu[i]))[len(cpu[i])/2], c.prefix+"cpu-µs/op")
		b.ReportMetric(slices.Sorted(slices.Values(requests[i]))[len(requests[i])/2], c.prefix+"requests/op")
	}
}

// runAtRate runs operations at evenly spaced times, on each client in turn.
func runAtRate(b *testing.B, clients []*memcache.Client, w costWorkload, operations int) {
	start, interval := time.Now(), time.Second/time.Duration(w.rate)
	forEachClient(b, clients, operations, func(c *memcache.Client, i int) error {
		time.Sleep(time.Until(start.Add(time.Duration(i) * interval)))
		return w.run(c)
	})
	if late := time.Since(start) - time.Duration(operations)*interval; late > costWindow/10 {
		b.Logf("%s: the clients ended %v late, so the rate was below %d per second", w.name, late, w.rate)
	}
}

// forEachClient divides the numbers below n among the clients, which run concurrently.
func forEachClient(b *testing.B, clients []*memcache.Client, n int, run func(c *memcache.Client, i int) error) {
	var wg sync.WaitGroup
	for first, c := range clients {
		wg.Go(func() {
			for i := first; i < n; i += len(clients) {
				if err := run(c, i); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	if wg.Wait(); b.Failed() {
		b.FailNow()
	}
}

// costCluster is a filled cluster with one gateway.
type costCluster struct {
	prefix                      string // of its metrics
	servers                     []*harness.Member
	nodeClients, gatewayClients []*memcache.Client
	idle                        serverUsage // during one costWindow
}

func startCostCluster(b *testing.B, prefix, program string, size int) *costCluster {
	nodes, peers := &harness.Cluster{T: b}, make([]string, size)
	for i := range peers {
		peers[i] = harness.FreeAddr(b)
	}
	start := func(name string, args ...string) *harness.Member {
		addr, httpAddr := harness.FreeAddr(b), harness.FreeAddr(b)
		args = append(args, "--join", strings.Join(peers, ","), "--listen", addr, "--http", httpAddr, harness.LongTimeoutFlag)
		m := &harness.Member{Process: harness.StartProcess(b, name, program, args...)}
		m.Addr, m.HTTPAddr = addr, httpAddr
		return m
	}
	for i, peer := range peers {
		nodes.Members = append(nodes.Members, start(fmt.Sprint("node ", i+1),
			"serve", "--data", filepath.Join(b.TempDir(), "data"), "--store", "memory", "--peer", peer, "--expect", fmt.Sprint(size)))
	}
	nodes.AwaitStable(size)
	gateway := start("gateway", "gateway")
	gateway.AwaitServing(b)
	c := &costCluster{prefix: prefix, servers: append(slices.Clone(nodes.Members), gateway)}
	newClient := func(m *harness.Member) *memcache.Client {
		client := memcache.New(m.Addr)
		client.Timeout = harness.WaitTimeout
		b.Cleanup(func() { _ = client.Close() })
		return client
	}
	for i := range costConnections / size * size {
		c.nodeClients, c.gatewayClients = append(c.nodeClients, newClient(nodes.Members[i%size])), append(c.gatewayClients, newClient(gateway))
	}
	forEachClient(b, c.gatewayClients, costKeys, setCostKey)
	return c
}

// serverUsage is the CPU time of all servers and the number of requests between them.
type serverUsage struct {
	cpu      time.Duration
	requests int64
}

// measureUsage returns what the servers use while run executes.
func (c *costCluster) measureUsage(b *testing.B, run func()) (used serverUsage) {
	used.requests = -c.countRequests(b)
	used.cpu = -c.readCPUTime(b)
	run()
	used.cpu += c.readCPUTime(b)
	used.requests += c.countRequests(b)
	return used
}

func (c *costCluster) countRequests(b *testing.B) (n int64) {
	for _, m := range c.servers {
		var status api.Status
		if err := m.GetJSON("/v1/status", &status); err != nil {
			b.Fatal(err)
		}
		for _, link := range status.Links {
			n += link.Calls
		}
	}
	return n
}

// readCPUTime reads the CPU clocks of the processes, which costs them nothing.
func (c *costCluster) readCPUTime(b *testing.B) (total time.Duration) {
	for _, m := range c.servers {
		used, err := m.CPUTime()
		if err != nil {
			b.Fatal(err)
		}
		total += used
	}
	return total
}
