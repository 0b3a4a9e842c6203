package verify_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"

	"unkai/internal/connect/netclient"
	"unkai/internal/test/testenv"
	"unkai/internal/tools/verify"
)

// countingConn calls onLimit at its 300th write.
type countingConn struct {
	net.Conn
	writes  atomic.Int64
	onLimit func()
}

func (c *countingConn) Write(p []byte) (int, error) {
	if c.writes.Add(1) == 300 {
		c.onLimit()
	}
	return c.Conn.Write(p)
}

func TestRunDetectsUnrelatedClusters(t *testing.T) {
	testenv.SkipIfShort(t)
	const clients = 12
	a, b, c := startNode(t), startNode(t), startNode(t)
	for name, endpoints := range map[string][]string{
		"three-servers": {a, b, c},
		"two-clusters":  {a, a, a, a, b, b, b, b},
		"last-endpoint": {a, a, a, a, a, a, a, a, a, a, a, b},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			var finished atomic.Int64
			onLimit := func() {
				if finished.Add(1) == clients {
					stop()
				}
			}
			dial := func(ctx context.Context, addr string) (net.Conn, error) {
				conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
				if err != nil {
					return nil, err
				}
				return &countingConn{Conn: conn, onLimit: onLimit}, nil
			}
			r, err := verify.Run(ctx, verify.Config{
				Endpoints: endpoints, Duration: testTimeout, Clients: clients, Prefix: name, Seed: 1, Timeout: testTimeout,
				Client: netclient.Config{Dial: dial},
			})
			if err != nil || r.Result.Linearizable || r.Result.TimedOut {
				t.Errorf("no violation in %+v: timed out %v, error %v", r.Counts, r.Result.TimedOut, err)
			}
		})
	}
}
