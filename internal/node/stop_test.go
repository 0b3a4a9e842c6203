package node_test

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/node"
)

// busy are clients that ask some nodes without a pause.
type busy struct {
	quit     chan struct{}
	all      sync.WaitGroup
	asked    atomic.Int64
	mu       sync.Mutex
	failures []string // the first of them
}

// hurry has clients ask nodes: each has a key of its own, and all count with a few that
// they share.
func hurry(t *testing.T, all ...*node.Node) *busy {
	t.Helper()
	b := &busy{quit: make(chan struct{})}
	for i := range 10 * len(all) {
		c := dial(t, all[i%len(all)])
		b.all.Go(func() {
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
					got := c.line(q[0])
					if b.asked.Add(1); got == "VA 1" {
						c.line("")
					}
					if got != q[1] {
						b.fails(fmt.Sprintf("%q: %s", strings.TrimSpace(q[0]), got))
					}
				}
			}
		})
	}
	t.Cleanup(b.stop)
	return b
}

func (b *busy) fails(what string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.failures) < 10 {
		b.failures = append(b.failures, what)
	}
}

// more waits until so many more operations have been answered.
func (b *busy) more(n int64) {
	late := time.Now().Add(patience)
	for until := b.asked.Load() + n; b.asked.Load() < until && time.Now().Before(late); {
		time.Sleep(time.Millisecond)
	}
}

func (b *busy) stop() {
	select {
	case <-b.quit:
	default:
		close(b.quit)
	}
	b.all.Wait()
}

// A node that is stopped costs the clients of other nodes nothing: no operation fails, and none
// is in doubt.
func TestAStopBreaksNothingOff(t *testing.T) {
	virtual(t, func(t *testing.T) {
		dir, at := t.TempDir(), lasting()
		disk := func(c *node.Config) { c.Store, c.Sync = node.StoreDisk, "off" }
		all := cluster(t, 3, disk)
		for range 3 {
			last := built(t, func(c *node.Config) { disk(c); c.DataDir, c.Peer = dir, at }, all[0].PeerAddr())
			at = last.PeerAddr() // where the others look for it
			settled(t, 4, append(all, last)...)
			clients := hurry(t, all...)
			clients.more(1000)
			stop(t, last)
			clients.more(1000)
			clients.stop()
			if len(clients.failures) > 0 {
				t.Fatalf("of %d operations failed %q", clients.asked.Load(), clients.failures)
			}
		}
	})
}
