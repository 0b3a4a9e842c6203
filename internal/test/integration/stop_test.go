package integration_test

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/node"
)

// busyClients send requests without pausing.
type busyClients struct {
	quit     chan struct{}
	wg       sync.WaitGroup
	replies  atomic.Int64
	mu       sync.Mutex
	failures []string // The first 10
}

// startBusyClients starts clients that write their own keys and increment shared counters.
func startBusyClients(t *testing.T, all ...*node.Node) *busyClients {
	t.Helper()
	return startBusyClientsOn(t, 10*len(all), func(i int) *client { return dial(t, all[i%len(all)]) })
}

// startBusyClientsOn is like startBusyClients, with n connections that connect opens.
func startBusyClientsOn(t *testing.T, n int, connect func(i int) *client) *busyClients {
	t.Helper()
	b := &busyClients{quit: make(chan struct{})}
	for i := range n {
		c := connect(i)
		b.wg.Go(func() {
			for k := 0; ; k++ {
				own, shared := fmt.Sprintf("busy%d-%d", i, k%8), fmt.Sprint("busy", k%64)
				for _, q := range [][2]string{
					{fmt.Sprintf("set %s 0 0 1\r\nx\r\n", own), "STORED"},
					{fmt.Sprintf("mg %s v\r\n", own), "VA 1"},
					{fmt.Sprintf("ma %s N0\r\n", shared), "HD"},
					{fmt.Sprintf("mg %s\r\n", shared), "HD"},
				} {
					select {
					case <-b.quit:
						return
					default:
					}
					got := c.roundTrip(q[0])
					if b.replies.Add(1); got == "VA 1" {
						c.roundTrip("")
					}
					if got != q[1] {
						b.recordFailure(fmt.Sprintf("%q: %s", strings.TrimSpace(q[0]), got))
					}
				}
			}
		})
	}
	t.Cleanup(b.stop)
	return b
}

func (b *busyClients) recordFailure(what string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.failures) < 10 {
		b.failures = append(b.failures, what)
	}
}

// awaitReplies waits for n more replies.
func (b *busyClients) awaitReplies(n int64) {
	deadline := time.Now().Add(testTimeout)
	for until := b.replies.Load() + n; b.replies.Load() < until && time.Now().Before(deadline); {
		time.Sleep(time.Millisecond)
	}
}

func (b *busyClients) stop() {
	select {
	case <-b.quit:
	default:
		close(b.quit)
	}
	b.wg.Wait()
}

// A graceful shutdown does not affect the clients of other nodes: no operation fails or is in
// doubt.
func TestGracefulShutdownFailsNoRequests(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		dir, addr := t.TempDir(), stableAddr()
		disk := func(c *node.Config) { c.Store, c.Sync = node.StoreDisk, "off" }
		all := startCluster(t, 3, disk)
		for range 3 {
			last := startWith(t, func(c *node.Config) { disk(c); c.DataDir, c.Peer = dir, addr }, all[0].PeerAddr())
			addr = last.PeerAddr() // Restart at the address that the peers know
			awaitSettled(t, 4, append(all, last)...)
			clients := startBusyClients(t, all...)
			clients.awaitReplies(1000)
			stop(t, last)
			clients.awaitReplies(1000)
			clients.stop()
			if len(clients.failures) > 0 {
				t.Fatalf("failures among %d operations: %q", clients.replies.Load(), clients.failures)
			}
		}
	})
}
