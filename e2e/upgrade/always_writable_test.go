package upgrade

import (
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
)

// A counter that this version starts has an entry for its start time. The last release adds to it.
func TestCountersAcrossReleases(t *testing.T) {
	t.Parallel()
	harness.RequireFullTier(t)
	release.ForEach(t, release.Previous, func(t *testing.T, old string) {
		c := startCluster(t, old, 3)
		c.ChangeCluster(c.Members[0], "namespace", "set", "hits:", "--r", "1", "--w", "2", "--yes")
		const keys = 20
		sendToAllKeys := func(program, format, want string) {
			for i := range c.Members {
				restartNode(c, i, program, syscall.SIGTERM)
			}
			c.AwaitReady(c.Members[0])
			conn := harness.Connect(t, c.Members[0].Process)
			for k := range keys {
				conn.ExpectReply(t, fmt.Sprintf(format, k), want)
			}
			c.AwaitReplicasEqual()
		}
		sendToAllKeys("", "add hits:%d 0 0 1\r\n0\r\n", "STORED")
		sendToAllKeys(old, "incr hits:%d 5\r\n", "5")
		sendToAllKeys("", "incr hits:%d 2\r\n", "7")
		sendToAllKeys("", "delete hits:%[1]d\r\nadd hits:%[1]d 0 0 1\r\n0\r\n", "DELETED\nSTORED")
		sendToAllKeys(old, "incr hits:%d 3\r\n", "3")
	})
}

// Clients increment counters throughout an upgrade, a rollback, a second upgrade and its end. Each client uses its own
// node, and stops only for that node's restart. No increment may fail, so the totals are exact.
func TestCountersStayExactInRollingUpgrade(t *testing.T) {
	t.Parallel()
	release.ForEach(t, release.Previous, func(t *testing.T, old string) {
		c := startCluster(t, old, 3)
		c.ChangeCluster(c.Members[0], "namespace", "set", "hits:", "--r", "1", "--w", "1", "--yes")
		c.AwaitReady(c.Members[2])
		conn := harness.Connect(t, c.Members[0].Process)
		var totals [12]atomic.Int64
		for k := range totals { // Each way to start has its own kind of origin
			create := []string{
				"add hits:%d 0 0 1\r\n0\r\n", "add hits:%d 0 0 1\r\n7\r\n", "set hits:%d 0 0 1\r\n7\r\n",
			}[k%3]
			conn.ExpectReply(t, fmt.Sprintf(create, k), "STORED")
			totals[k].Store(int64(7 * min(k%3, 1)))
		}
		stops := make([]func(), len(c.Members))
		for i, m := range c.Members {
			stops[i] = startIncrementing(t, m, totals[:])
		}
		for _, program := range []string{"", old, ""} {
			for i, m := range c.Members {
				stops[i]()
				restartNode(c, i, program, syscall.SIGTERM)
				stops[i] = startIncrementing(t, m, totals[:])
			}
		}
		c.ChangeCluster(c.Members[0], "upgrade", "finish", "--yes")
		for i, m := range c.Members {
			stops[i]()
			startIncrementing(t, m, totals[:])()
		}
		c.AwaitReplicasEqual()
		for _, m := range c.Members {
			conn := harness.Connect(t, m.Process)
			for k := range totals {
				conn.ExpectReply(t, fmt.Sprintf("incr hits:%d 0\r\n", k), fmt.Sprint(totals[k].Load()))
			}
		}
		t.Logf("the first counter is %d", totals[0].Load())
	})
}

// startIncrementing increments each counter at least once, and continues until stop is called.
func startIncrementing(t *testing.T, m *harness.Member, totals []atomic.Int64) (stop func()) {
	conn := harness.Connect(t, m.Process)
	var isStopped atomic.Bool
	var client sync.WaitGroup
	client.Go(func() {
		for i := 0; i < len(totals) || !isStopped.Load(); i++ {
			k := i % len(totals)
			reply, err := conn.RequestOne("incr hits:%d 1\r\n", k)
			if _, parseErr := strconv.Atoi(reply); err != nil || parseErr != nil {
				t.Errorf("incr hits:%d: got %q, %v", k, reply, err)
				return
			}
			totals[k].Add(1)
		}
	})
	stop = func() {
		isStopped.Store(true)
		client.Wait()
	}
	t.Cleanup(stop)
	return stop
}
