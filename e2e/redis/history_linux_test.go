package redis

import (
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/netns"
	"unkai/internal/test/redistest"
	"unkai/internal/test/testenv"
	"unkai/internal/tools/lincheck/checktest"
)

// mixedClient has one connection for each protocol.
type mixedClient struct {
	t     *testing.T
	host  string
	conns map[string]*redistest.Client // By port
}

// send returns no replies if it cannot connect. After a failure, it pauses and reports false.
func (c *mixedClient) send(request string) (replies []string, ok bool) {
	port := "6379"
	if redistest.IsMemcached(request) {
		port = "11211"
	}
	if c.conns[port] == nil {
		if conn, err := net.DialTimeout("tcp", net.JoinHostPort(c.host, port), harness.WaitTimeout); err == nil {
			c.conns[port] = redistest.New(c.t, conn)
		}
	}
	if conn := c.conns[port]; conn != nil {
		if replies = conn.Send(request); !slices.ContainsFunc(replies, checktest.IsFailure) {
			return replies, true
		}
		conn.Close()
		delete(c.conns, port)
	}
	harness.Pause(5 * time.Millisecond)
	return replies, false
}

func startPartitionableRedisCluster(t *testing.T, nodes int) (*harness.Cluster, *netns.Network) {
	network := netns.New(t, nodes)
	c := &harness.Cluster{T: t, UseDefaultTimeout: true, Flags: []string{"--redis", ":6379"}}
	for i := range nodes {
		ip := network.HostIP(i)
		c.Members = append(c.Members, &harness.Member{
			Process:       &harness.Process{Addr: ip + ":11211", HTTPAddr: ip + ":11080"},
			Dir:           filepath.Join(t.TempDir(), "data"),
			Peer:          ip + ":11011",
			CommandPrefix: network.ExecPrefix(i),
		})
		c.StartNode(i, c.Members[0].Peer)
	}
	c.AwaitStable(nodes)
	return c, network
}

func TestMixedRedisAndMemcachedHistoriesAreLinearizable(t *testing.T) {
	const nodes, clientsPerNode, opsPerStep = 3, 3, 600
	c, network := startPartitionableRedisCluster(t, nodes)

	var history checktest.MixedHistory
	var stopped atomic.Bool
	var clients sync.WaitGroup
	stop := func() {
		stopped.Store(true)
		clients.Wait()
	}
	defer stop()
	seed := harness.Seed(t)
	for i := range nodes * clientsPerNode {
		client, r := &mixedClient{t, network.HostIP(i % nodes), map[string]*redistest.Client{}}, harness.NewRand(seed, i)
		clients.Go(func() {
			for !stopped.Load() {
				op := checktest.NewMixedOp(r, history.PickKey(0))
				finish := history.StartOp(op)
				replies, _ := client.send(op.Request)
				finish(replies)
			}
		})
	}
	awaitProgress := func() {
		want, _ := history.Counts()
		want += opsPerStep
		harness.Eventually(t, "clients make progress", func() error {
			if n, _ := history.Counts(); n < want {
				return fmt.Errorf("%d of %d operations", n, want)
			}
			return nil
		})
	}
	for round := range testenv.BySize(1, 3, 9) {
		a, b, other := round%nodes, (round+1)%nodes, (round+2)%nodes
		awaitProgress()
		network.SetPartition(t, netns.LinksBetween([]int{a}, []int{b, other}[round%2:])...)
		awaitProgress()
		network.SetPartition(t)
		c.AwaitStable(nodes)
		awaitProgress()
		c.Members[b].Kill(t)
		awaitProgress()
		c.StartNode(b, "")
		c.AwaitStable(nodes)
	}
	stop()
	completed, inDoubt := history.Counts()
	t.Logf("%d operations completed, and %d are in doubt", completed, inDoubt)
	if err := history.Check(); err != nil {
		t.Error(err)
	}
}

// slidingWindow takes the time as an argument. It returns the number of admitted requests, or 0 if it
// rejects this one.
const slidingWindow = "redis.call('zremrangebyscore',KEYS[1],'-inf','('..ARGV[1]);" +
	"if(redis.call('zcard',KEYS[1])>=100)then(redis.call)('pexpire',KEYS[1],1e7);return(0)end;" +
	"redis.call('zadd',KEYS[1],ARGV[1],ARGV[2]);return(redis.call('zcard',KEYS[1]))"

func TestSlidingWindowNeverAdmitsTooMany(t *testing.T) {
	harness.RequireFullTier(t)
	const nodes, clientsPerNode, limit = 3, 4, 100
	c, network := startPartitionableRedisCluster(t, nodes)
	var mu sync.Mutex
	admitted := map[int64]int{} // By window
	var window, requests atomic.Int64
	var stopped atomic.Bool
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stopped.Store(true)
	for i := range nodes * clientsPerNode {
		client := &mixedClient{t, network.HostIP(i % nodes), map[string]*redistest.Client{}}
		clients.Go(func() {
			for !stopped.Load() {
				now := window.Load()
				switch replies, ok := client.send(fmt.Sprintf("EVAL %s 1 k%d %d %d", slidingWindow, now%8, now, requests.Add(1))); {
				case !ok:
				case replies[0] == ":0":
					window.CompareAndSwap(now, now+1)
				case replies[0][0] != ':':
					t.Errorf("got %s", replies)
					return
				case window.Load() < now+8: // A later window may have removed this one's members otherwise
					mu.Lock()
					if admitted[now]++; admitted[now] > limit {
						t.Errorf("window %d admitted %d requests", now, admitted[now])
					}
					mu.Unlock()
				}
			}
		})
	}
	awaitWindows := func() {
		want := window.Load() + 10
		harness.Eventually(t, "the clients fill ten windows", func() error {
			if window.Load() < want {
				return harness.ErrNotYet
			}
			return nil
		})
	}
	for a := range nodes {
		network.SetPartition(t, netns.LinksBetween([]int{a}, []int{(a + 1) % nodes, (a + 2) % nodes}[a%2:])...)
		awaitWindows()
		network.SetPartition(t)
		c.AwaitStable(nodes)
		awaitWindows()
	}
	c.Members[0].Kill(t)
	awaitWindows()
	t.Logf("%d requests filled %d windows", requests.Load(), window.Load())
}
