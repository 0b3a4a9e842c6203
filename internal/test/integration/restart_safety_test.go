package integration_test

import (
	"context"
	"encoding/json"
	"testing"

	"unkai/internal/api"
	"unkai/internal/node"
)

// A connected node may have restarted empty. The status must not report that another restart is
// safe until that node serves and its peers know its new incarnation.
func TestRestartIsUnsafeWhileNodeRejoins(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		dir, addr := t.TempDir(), stableAddr()
		all := startCluster(t, 3, withDefaults)
		open := func() *node.Node {
			return startWith(t, func(c *node.Config) { c.DataDir, c.Peer = dir, addr }, all[0].PeerAddr())
		}
		all = append(all, open())
		addr = all[3].PeerAddr() // Restart at the address that the peers know
		awaitSettled(t, 4, all...)
		for range 3 {
			setThrottle(t, all[0], 1) // Keep the node from regaining its buckets before the last poll
			stop(t, all[3])
			awaitStatus(t, all[0], func(s *api.Status) bool { return !s.FaultTolerance.RestartSafe })
			pollCtx, cancel := context.WithCancel(t.Context())
			premature := make(chan *api.FaultTolerance, 1)
			go func() { premature <- pollRestartSafe(pollCtx, t, all[0]) }()
			all[3] = open()
			cancel()
			if s := <-premature; s != nil {
				t.Fatalf("a restart is reported as safe while a node is empty: %+v", s)
			}
			setThrottle(t, all[0], 0)
			awaitSettled(t, 4, all...)
		}
	})
}

// pollRestartSafe returns the first status in which n reports that a restart is safe, or nil if ctx
// ends first.
func pollRestartSafe(ctx context.Context, t *testing.T, n *node.Node) *api.FaultTolerance {
	for ctx.Err() == nil {
		resp, err := httpClient(t).Get("http://" + n.HTTPAddr().String() + "/v1/status")
		if err != nil {
			continue
		}
		var s api.Status
		err = json.NewDecoder(resp.Body).Decode(&s)
		_ = resp.Body.Close()
		if err == nil && s.FaultTolerance != nil && s.FaultTolerance.RestartSafe {
			return s.FaultTolerance
		}
	}
	return nil
}

// Announcing a flush does not make a node appear unreachable to its peers.
func TestFlushKeepsNodesReachable(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 3, withDefaults)
		for range 5 {
			awaitStatus(t, all[1], func(s *api.Status) bool { return s.FaultTolerance.RestartSafe })
			if err := all[0].Flush(0); err != nil {
				t.Fatal(err)
			}
			if s := fetchStatus(t, all[1]); len(s.FaultTolerance.Unreachable) > 0 || !s.FaultTolerance.RestartSafe {
				t.Fatalf("after a flush: %+v", s.FaultTolerance)
			}
		}
	})
}
