package workload

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
)

// PooledClients behave like a connection pool. Before each request they check whether the server
// has closed the connection, and if so they connect to another node.
// Tests use them to check that no request fails while nodes stop gracefully. An "in doubt" reply is a failure.
type PooledClients struct {
	Sent   atomic.Int64 // All requests
	Failed atomic.Int64 // Requests with an error or a wrong reply; the first fails the test

	t    testing.TB
	quit chan struct{}
	wg   sync.WaitGroup
}

// maxSendDelay is the allowed time between checking a connection and sending a request. A node that
// closes a connection waits slightly longer than this for a request in flight. After a longer delay, a
// connection error does not count as a failure.
const maxSendDelay = 75 * time.Millisecond

// ClientsPerNode is the size of a pool, relative to the cluster.
const ClientsPerNode = 4

// StartPooledClients starts ClientsPerNode clients for each node.
func StartPooledClients(c *harness.Cluster) *PooledClients {
	pool := &PooledClients{t: c.T, quit: make(chan struct{})}
	addrs := c.Endpoints()
	for i := range ClientsPerNode * len(addrs) {
		pool.wg.Go(func() {
			for to := i; !pool.isStopped(); to++ {
				if nc, err := net.DialTimeout("tcp", addrs[to%len(addrs)], harness.WaitTimeout); err == nil {
					pool.sendRequests(nc, i)
					_ = nc.Close()
				}
			}
		})
	}
	c.T.Cleanup(pool.Stop)
	return pool
}

func (pool *PooledClients) isStopped() bool {
	select {
	case <-pool.quit:
		return true
	default:
		return false
	}
}

// Stop stops the clients and waits for their last replies.
func (pool *PooledClients) Stop() {
	if !pool.isStopped() {
		close(pool.quit)
	}
	pool.wg.Wait()
}

// sendRequests sends requests until the connection is closed or the clients are stopped.
func (pool *PooledClients) sendRequests(nc net.Conn, i int) {
	r := bufio.NewReader(nc)
	for k := 0; !pool.isStopped(); k++ {
		// Check twice, because the first deadline may expire while this process is stalled.
		var checkedAt time.Time
		for _, d := range []time.Duration{time.Duration(20+i%20) * time.Millisecond, time.Millisecond} {
			checkedAt = time.Now()
			_ = nc.SetReadDeadline(checkedAt.Add(d))
			if _, err := r.Peek(1); !errors.Is(err, os.ErrDeadlineExceeded) {
				return
			}
		}
		startTime := time.Now()
		_ = nc.SetDeadline(startTime.Add(harness.WaitTimeout))
		request, want := fmt.Sprintf("set visitor%d-%d 0 0 1\r\nx\r\n", i, k), "STORED\r\n"
		if k%2 == 1 {
			request, want = "get nothing\r\n", "END\r\n"
		}
		_, err := nc.Write([]byte(request))
		late := time.Since(checkedAt) > maxSendDelay
		line := ""
		if err == nil {
			line, err = r.ReadString('\n')
		}
		pool.Sent.Add(1)
		if err == nil && line == want {
			continue
		}
		if err != nil && late {
			return
		}
		if pool.Failed.Add(1) == 1 {
			pool.t.Errorf("%q: got %q, %v", request, line, err)
		}
		if err != nil {
			return
		}
	}
}
