package cluster

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
	"unkai/internal/api"
	"unkai/internal/test/redistest"
	"unkai/internal/test/testenv"
)

// The tests in this file use default settings, and clients that never retry or reconnect.

const (
	busyClients = 64

	unlockScript  = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0"
	limiterScript = "local n = redis.call('incr', KEYS[1]) if n == 1 then redis.call('pexpire', KEYS[1], 2000) end return n"
)

// redisProcess is a node or gateway that can start again with the same command line.
type redisProcess struct {
	*harness.Member
	redisAddr string
	args      []string
}

func newRedisProcess(t *testing.T, args ...string) *redisProcess {
	p := &redisProcess{Member: new(harness.Member), redisAddr: harness.FreeAddr(t)}
	p.args = slices.Concat(args, []string{"--redis", p.redisAddr, "--listen", harness.FreeAddr(t), "--http", harness.FreeAddr(t)})
	p.start(t)
	return p
}

func (p *redisProcess) start(t *testing.T) {
	p.Process = harness.StartProcess(t, p.args[0]+" at "+p.redisAddr, harness.BinaryPath(t), p.args...)
	p.HTTPAddr = p.args[len(p.args)-1]
}

func (p *redisProcess) awaitReadiness(t *testing.T) {
	harness.Eventually(t, "the process is ready", func() error { return p.GetJSON("/readyz", nil) })
}

// startDefaultCluster starts three nodes and a gateway at once. It returns as soon as the nodes report ready.
func startDefaultCluster(t *testing.T) (nodes []*redisProcess, gateway *redisProcess) {
	peers := []string{harness.FreeAddr(t), harness.FreeAddr(t), harness.FreeAddr(t)}
	join := strings.Join(peers, ",")
	for _, peer := range peers {
		dir := filepath.Join(t.TempDir(), "data")
		nodes = append(nodes, newRedisProcess(t, "serve", "--data", dir, "--peer", peer, "--join", join, "--expect", "3"))
	}
	gateway = newRedisProcess(t, "gateway", "--join", join)
	for _, p := range nodes {
		p.awaitReadiness(t)
	}
	return nodes, gateway
}

// busyLoad runs sessions, locks and rate limiters without a pause. Any unexpected reply fails the test.
type busyLoad struct {
	t         *testing.T
	clients   sync.WaitGroup
	started   int
	isStopped atomic.Bool
	requests  atomic.Int64
}

// addClients starts n clients as soon as a process is ready.
func (l *busyLoad) addClients(p *redisProcess, n int) {
	p.awaitReadiness(l.t)
	for range n {
		l.started++
		c, number := redistest.Dial(l.t, p.redisAddr), l.started
		l.clients.Go(func() { l.runClient(c, number) })
	}
}

func (l *busyLoad) runClient(c *redistest.Client, number int) {
	expect := func(prefix string, args ...string) bool {
		reply := c.Do(args...)
		l.requests.Add(1)
		if !strings.HasPrefix(reply, prefix) {
			l.t.Errorf("%s: %.40q: got %s, want %s", time.Now().Format(time.StampMilli), args, reply, prefix)
			return false
		}
		return true
	}
	r := harness.NewRand(1, number)
	for i, ok := 0, true; ok && !l.isStopped.Load(); i++ {
		shared, unique := fmt.Sprint(r.IntN(500)), fmt.Sprint(number, ".", i)
		switch number % 4 {
		case 0:
			ok = expect("+OK", "SET", "session:"+shared, unique, "EX", "3600") && expect(`$"`, "GETEX", "session:"+shared, "EX", "3600")
		case 1:
			ok = expect("+OK", "SET", "lock:"+unique, "token", "NX", "EX", "30") && expect(":1", "EVAL", unlockScript, "1", "lock:"+unique, "token")
		case 2:
			ok = expect(":1", "EVAL", limiterScript, "1", "limit:"+unique)
		default:
			ok = expect(":", "EVAL", limiterScript, "1", "limit:"+shared)
		}
	}
}

func (l *busyLoad) awaitRequests(n int64) {
	want := l.requests.Load() + n
	harness.Eventually(l.t, "the clients make progress", func() error {
		if l.requests.Load() < want && !l.t.Failed() {
			return harness.ErrNotYet
		}
		return nil
	})
}

func (l *busyLoad) stop() {
	l.isStopped.Store(true)
	l.clients.Wait()
	l.t.Logf("%d requests", l.requests.Load())
}

func TestHealthyClusterFailsNoRequest(t *testing.T) {
	harness.RequireFullTier(t)
	nodes, gateway := startDefaultCluster(t)
	load := &busyLoad{t: t}
	defer load.stop()
	load.addClients(gateway, busyClients)
	seconds := harness.EnvInt("UNKAI_E2E_HEALTHY_SECONDS", testenv.BySize[int64](15, 60, 600))
	duration := time.Duration(seconds) * time.Second
	for start := time.Now(); time.Since(start) < duration && !t.Failed(); {
		load.awaitRequests(1000)
	}
	for _, p := range append(nodes, gateway) {
		_, log, _ := strings.Cut(p.Output.String(), `"msg":"serving"`) // Before that, it waited for the others
		for line := range strings.Lines(log) {
			if strings.Contains(line, `"level":"WARN"`) || strings.Contains(line, `"level":"ERROR"`) {
				t.Errorf("%s logged %s", p.args[0], line)
			}
		}
	}
}

func TestGracefulRestartsFailNoRequest(t *testing.T) {
	harness.RequireFullTier(t)
	nodes, gateway := startDefaultCluster(t)
	load := &busyLoad{t: t}
	defer load.stop()
	load.addClients(gateway, busyClients)
	restarts := int(harness.EnvInt("UNKAI_E2E_RESTARTS", testenv.BySize[int64](3, 15, 100)))
	for i := 0; i < restarts && !t.Failed(); i++ {
		p := nodes[i%len(nodes)]
		p.awaitRestartSafe(t)
		p.StopGracefully(t)
		load.awaitRequests(int64(i % 4 * 500))
		p.start(t)
		p.awaitReadiness(t)
		load.awaitRequests(int64(i % 5 * 1000))
	}
	load.awaitRequests(5000)
}

func (p *redisProcess) awaitRestartSafe(t *testing.T) {
	harness.Eventually(t, "a restart is safe", func() error {
		var status api.Status
		if err := p.GetJSON("/v1/status", &status); err != nil || status.FaultTolerance.RestartSafe {
			return err
		}
		return harness.ErrNotYet
	})
}

func TestNewClustersFailNoRequest(t *testing.T) {
	harness.RequireFullTier(t)
	for i := range harness.EnvInt("UNKAI_E2E_CLUSTERS", testenv.BySize[int64](2, 6, 50)) {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			nodes, gateway := startDefaultCluster(t)
			load := &busyLoad{t: t}
			defer load.stop()
			for _, p := range append(slices.Clone(nodes), gateway) {
				load.addClients(p, busyClients/4)
			}
			load.awaitRequests(5000)
		})
	}
}
