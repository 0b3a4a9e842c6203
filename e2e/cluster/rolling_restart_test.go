package cluster

import (
	"bufio"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
)

// startWriters starts clients that continuously pipeline sets to addrs. awaitReplies waits for n
// more replies. stop waits for the outstanding replies and returns the first ten failures; any
// reply other than STORED is a failure.
func startWriters(c *harness.Cluster, addrs []string) (awaitReplies func(n int64), stop func() []string) {
	c.T.Helper()
	var wg sync.WaitGroup
	var quit atomic.Bool
	var replies atomic.Int64
	var mu sync.Mutex
	var failures []string
	recordFailure := func(format string, args ...any) {
		mu.Lock()
		defer mu.Unlock()
		if len(failures) < 10 {
			failures = append(failures, fmt.Sprintf(format, args...))
		}
	}
	for i := range 8 * len(addrs) {
		nc, err := net.DialTimeout("tcp", addrs[i%len(addrs)], harness.WaitTimeout)
		if err != nil {
			c.T.Fatal(err)
		}
		wg.Go(func() {
			defer func() { _ = nc.Close() }()
			r := bufio.NewReader(nc)
			for round := 0; !quit.Load(); round++ {
				const batchSize = 32
				var request strings.Builder
				for k := range batchSize {
					fmt.Fprintf(&request, "set writer%d-%d 0 0 1\r\nx\r\n", i, round%8*batchSize+k)
				}
				_ = nc.SetDeadline(time.Now().Add(harness.WaitTimeout))
				_, err := nc.Write([]byte(request.String()))
				for range batchSize {
					line := ""
					if err == nil {
						line, err = r.ReadString('\n')
					}
					if err != nil {
						recordFailure("no reply: %v", err)
						return
					}
					if replies.Add(1); line != "STORED\r\n" {
						recordFailure("unexpected reply %q", line)
					}
				}
			}
		})
	}
	awaitReplies = func(n int64) {
		n += replies.Load()
		harness.Eventually(c.T, "the writers receive more replies", func() error {
			if got := replies.Load(); got < n {
				return fmt.Errorf("%d of %d", got, n)
			}
			return nil
		})
	}
	return awaitReplies, func() []string {
		quit.Store(true)
		wg.Wait()
		return failures
	}
}

// Nodes are stopped one at a time, as in a rolling upgrade, while clients write through the other
// nodes. No request fails or is in doubt.
func TestShutdownFailsNoRequestAtOtherNodes(t *testing.T) {
	harness.RequireIdleMachine(t)
	c := &harness.Cluster{T: t}
	c.GrowTo(4)
	for _, i := range []int{3, 0} {
		awaitReplies, stop := startWriters(c, slices.Delete(c.Endpoints(), i, i+1))
		awaitReplies(1000)
		c.Members[i].SendSignal(t, syscall.SIGTERM)
		if code := c.Members[i].AwaitExit(t); code != 0 {
			t.Errorf("exit code %d, want 0", code)
		}
		awaitReplies(1000)
		if failures := stop(); len(failures) > 0 {
			t.Errorf("node %d was stopped: %q", i+1, failures)
		}
		c.StartNode(i, "")
		c.AwaitStable(4)
	}
}
