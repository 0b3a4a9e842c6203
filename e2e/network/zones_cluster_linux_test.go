package network

import (
	"bufio"
	"bytes"
	"fmt"
	"net"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"unkai/e2e/internal/harness"
)

const zoneClientTimeout = 30 * time.Second

func zoneName(zone int) string { return string(rune('a' + zone)) }

// zonedCluster has two nodes and one gateway in each zone of a wan. The nodes use the memory store,
// so that disks add no latency.
type zonedCluster struct {
	harness.Cluster
	wan       *wan
	distances zoneDistances
	// clients holds a client of a node in each zone, followed by a client of each gateway.
	clients []*zoneClient
}

// zoneClient sends requests to one process. No two clients share a key, so writes never conflict.
type zoneClient struct {
	*memcache.Client
	addr string
	zone int
}

func startZonedCluster(t *testing.T, distances zoneDistances) *zonedCluster {
	t.Helper()
	const nodes = 2 * numZones
	c := &zonedCluster{T: t, wan: newWAN(t, distances), distances: distances}
	var peers []string
	for i := range nodes {
		peers = append(peers, c.address(i, 0))
	}
	join := strings.Join(peers, ",")
	for range nodes {
		c.startZonedNode("--join", join, "--expect", fmt.Sprint(nodes))
	}
	for _, m := range c.Members {
		m.AwaitServing(t)
	}
	c.AwaitStable(nodes)
	servers := slices.Clone(c.Members[:numZones])
	for zone := range numZones {
		const firstGateway = 4 * numZones
		servers = append(servers, c.startInZone(firstGateway+zone, "gateway", "--join", join))
	}
	for i, m := range servers {
		m.AwaitServing(t)
		client := &zoneClient{Client: memcache.New(m.Addr), addr: m.Addr, zone: i % numZones}
		client.Timeout, client.MaxIdleConns = zoneClientTimeout, 100
		t.Cleanup(func() { _ = client.Close() }) // Only closes idle connections
		c.clients = append(c.clients, client)
	}
	return c
}

// address returns a port of process i, which is in zone i % numZones.
func (c *zonedCluster) address(i, port int) string {
	return fmt.Sprintf("%s:%d", c.wan.HostIP(i%numZones), 7000+10*i+port)
}

func (c *zonedCluster) startInZone(i int, args ...string) *harness.Member {
	m := &harness.Member{Peer: c.address(i, 0)}
	addr, httpAddr := c.address(i, 1), c.address(i, 2)
	command := slices.Concat(c.wan.ExecPrefix(i%numZones), []string{harness.BinaryPath(c.T)}, args, []string{"--listen", addr, "--http", httpAddr})
	m.Process = harness.StartProcess(c.T, fmt.Sprintf("%s at %s", args[0], addr), command[0], command[1:]...)
	m.Addr, m.HTTPAddr = addr, httpAddr
	return m
}

// startZonedNode starts the next node and does not wait for it to serve.
func (c *zonedCluster) startZonedNode(args ...string) *harness.Member {
	i := len(c.Members)
	m := c.startInZone(i, append([]string{"serve", "--store", "memory", "--data", c.T.TempDir(), "--zone", zoneName(i % numZones), "--peer", c.address(i, 0)}, args...)...)
	c.Members = append(c.Members, m)
	return m
}

// timeCommand runs a command against the first node, from within its zone.
func (c *zonedCluster) timeCommand(args ...string) time.Duration {
	c.T.Helper()
	start := time.Now()
	harness.MustRunProgram(c.T, slices.Concat(c.wan.ExecPrefix(0), []string{harness.BinaryPath(c.T)}, args, []string{"--yes", "--http", c.Members[0].HTTPAddr})...)
	return time.Since(start)
}

// createNamespace reports false if the binary is too old to know the last flag.
func (c *zonedCluster) createNamespace(prefix string, flags ...string) bool {
	c.T.Helper()
	help, err := exec.Command(harness.BinaryPath(c.T), "namespace", "set", "--help").Output()
	if err != nil {
		c.T.Fatal(err)
	}
	if name, _, _ := strings.Cut(flags[len(flags)-1], "="); !bytes.Contains(help, []byte(name+" ")) {
		return false
	}
	c.timeCommand(append([]string{"namespace", "set", prefix}, flags...)...)
	return true
}

// forEachClient runs f concurrently for the clients and fails the test on an error.
func (c *zonedCluster) forEachClient(f func(*zoneClient) error) {
	var wg sync.WaitGroup
	for _, client := range c.clients {
		wg.Go(func() {
			if err := f(client); err != nil {
				c.T.Errorf("client of %s: %v", client.addr, err)
			}
		})
	}
	wg.Wait()
}

// keysPerClient is the number of keys that a client uses under each prefix.
const keysPerClient = 100

// key returns a key of the client. A * in prefix stands for the client's zone.
func (c *zoneClient) key(prefix string, i int) string {
	return fmt.Sprintf("%s%s/%d", strings.Replace(prefix, "*", zoneName(c.zone), 1), c.addr, i%keysPerClient)
}

// zoneRequest sends the i-th request of a workload.
type zoneRequest func(c *zoneClient, i int) error

// zeros returns a value that is also a valid counter if it is short.
func zeros(size int) []byte { return bytes.Repeat([]byte("0"), size) }

func setRequest(prefix string, size int) zoneRequest {
	value := zeros(size)
	return func(c *zoneClient, i int) error { return c.Set(&memcache.Item{Key: c.key(prefix, i), Value: value}) }
}

func incrRequest(prefix string) zoneRequest {
	return func(c *zoneClient, i int) error {
		_, err := c.Increment(c.key(prefix, i), 1)
		return err
	}
}

// getRequest reads a number of keys, each of which must have a value of the given size.
func getRequest(prefix string, count, size int) zoneRequest {
	return func(c *zoneClient, i int) error {
		keys := make([]string, count)
		for k := range keys {
			keys[k] = c.key(prefix, i+k)
		}
		items, err := c.GetMulti(keys)
		if err != nil {
			return err
		}
		for _, key := range keys {
			if item := items[key]; item == nil || len(item.Value) != size {
				return fmt.Errorf("%s is missing or has the wrong size", key)
			}
		}
		return nil
	}
}

// pipelineRequest sets all of the client's keys in one write. gomemcache cannot pipeline.
func pipelineRequest(prefix string, size int) zoneRequest {
	value := zeros(size)
	return func(c *zoneClient, _ int) error {
		conn, err := net.DialTimeout("tcp", c.addr, zoneClientTimeout)
		if err != nil {
			return err
		}
		defer conn.Close()
		var request []byte
		for i := range keysPerClient {
			request = fmt.Appendf(request, "set %s 0 0 %d\r\n%s\r\n", c.key(prefix, i), size, value)
		}
		if err := conn.SetDeadline(time.Now().Add(zoneClientTimeout)); err != nil {
			return err
		}
		if _, err := conn.Write(request); err != nil {
			return err
		}
		replies := bufio.NewReader(conn)
		for range keysPerClient {
			if line, err := replies.ReadString('\n'); err != nil {
				return err
			} else if line != "STORED\r\n" {
				return fmt.Errorf("set: got %q", line)
			}
		}
		return nil
	}
}

// loadKeys stores all keys of all clients under a prefix.
func (c *zonedCluster) loadKeys(prefix string, size int) {
	c.forEachClient(func(client *zoneClient) error { return pipelineRequest(prefix, size)(client, 0) })
}

// loadResult holds the outcome of the requests of one client or more.
type loadResult struct {
	latencies []time.Duration // Of the successful requests, sorted
	errs      []error
}

func (r loadResult) quantileMillis(q float64) float64 {
	if len(r.latencies) == 0 {
		return 0
	}
	return millis(r.latencies[min(int(q*float64(len(r.latencies))), len(r.latencies)-1)])
}

func millis(d time.Duration) float64 { return d.Seconds() * 1000 }

func mergeResults(results []loadResult) (sum loadResult) {
	for _, r := range results {
		sum.latencies, sum.errs = append(sum.latencies, r.latencies...), append(sum.errs, r.errs...)
	}
	slices.Sort(sum.latencies)
	return sum
}

// sendLoad sends rate requests per second from each client and returns each client's result.
// Requests start at fixed times, whether or not earlier ones have completed, and a latency is
// measured from that time.
func sendLoad(clients []*zoneClient, rate float64, duration time.Duration, request zoneRequest) []loadResult {
	results := make([]loadResult, len(clients))
	var mu sync.Mutex
	var wg sync.WaitGroup
	start, interval := time.Now(), time.Duration(float64(time.Second)/rate)/time.Duration(len(clients))
	for n := range max(1, int(rate*duration.Seconds())) * len(clients) {
		due, k := start.Add(time.Duration(n)*interval), n%len(clients)
		sleepUntil(due)
		wg.Go(func() {
			err := request(clients[k], n/len(clients))
			latency := time.Since(due)
			mu.Lock()
			defer mu.Unlock()
			if r := &results[k]; err != nil {
				r.errs = append(r.errs, err)
			} else {
				r.latencies = append(r.latencies, latency)
			}
		})
	}
	wg.Wait()
	for _, r := range results {
		slices.Sort(r.latencies)
	}
	return results
}
