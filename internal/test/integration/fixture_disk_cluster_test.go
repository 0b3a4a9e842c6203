package integration_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/node"
)

const eventualPrefix = "cart:"

var diskPeers = []string{"127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003"}

// diskCluster is three nodes with real stores, on an in-memory network of their own.
type diskCluster struct {
	t       *testing.T
	network *memNetwork
	dirs    [3]string
	nodes   [3]*node.Node // Nil if stopped, or if the start has failed
}

// newDiskCluster returns a stopped cluster with copies of the given directories.
func newDiskCluster(t *testing.T, from [3]string) *diskCluster {
	c := &diskCluster{t: t, network: newMemNetwork()}
	for i := range c.dirs {
		c.dirs[i] = t.TempDir()
		copyFiles(t, from[i], c.dirs[i], "*", false)
		copyFiles(t, from[i], c.dirs[i], "*/*", false)
	}
	t.Cleanup(func() { c.stopNodes(0, 1, 2) })
	return c
}

func (c *diskCluster) startNodes(indexes ...int) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, i := range indexes {
		cfg := node.DefaultConfig()
		cfg.DataDir, cfg.Buckets = c.dirs[i], 16
		cfg.Listen, cfg.HTTP = "127.0.0.1:0", "127.0.0.1:0"
		cfg.Peer = diskPeers[i]
		cfg.Join, cfg.Expect = diskPeers, 3
		cfg.Bind, cfg.Dial = c.network.Listen, c.network.Dial
		cfg.CacheBytes, cfg.MemTableBytes = 8<<20, 1<<20
		cfg.RequestTimeout = 500 * time.Millisecond
		cfg.Log = slog.New(slog.DiscardHandler)
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(c.t.Context(), testTimeout)
			defer cancel()
			var err error
			if c.nodes[i], err = node.Start(ctx, cfg); ctx.Err() != nil {
				c.t.Errorf("node %d neither started nor failed: %v", i, err)
			} else if err != nil {
				c.t.Logf("node %d: %v", i, err)
			}
		})
	}
}

func (c *diskCluster) stopNodes(indexes ...int) {
	for _, i := range indexes {
		if c.nodes[i] != nil {
			stop(c.t, c.nodes[i])
			c.nodes[i] = nil
		}
	}
}

func (c *diskCluster) await(try func() error) {
	c.t.Helper()
	deadline, tick := time.Now().Add(testTimeout), time.Tick(100*time.Millisecond)
	for err := try(); err != nil; err = try() {
		if (<-tick).After(deadline) {
			for i, n := range c.nodes {
				if n != nil {
					c.t.Logf("node %d: %s, error %v", i, n.Status().State, n.Err())
				}
			}
			c.t.Fatal(err)
		}
	}
}

func (c *diskCluster) checkReplicated() error {
	for i, n := range c.nodes {
		if s := n.Status(); !s.Ready || s.FaultTolerance.ToleratedFailures() < 1 || s.Job != nil {
			return fmt.Errorf("node %d tolerates no failure", i)
		}
	}
	return nil
}

// readKeys reads all keys at each node that has started.
func (c *diskCluster) readKeys(want map[string]string, check func(key string, res *kv.Result)) {
	for _, n := range c.nodes {
		var b kv.Batch
		for key := range want {
			b.Add().Key = []byte(key)
		}
		for n != nil && len(b.Results) < len(b.Ops) {
			done := len(b.Results)
			n.Do(&b)
			for i := done; i < len(b.Results); i++ {
				check(string(b.Ops[i].Key), &b.Results[i])
			}
		}
	}
}

func (c *diskCluster) checkConnected() error {
	running := slices.DeleteFunc(slices.Clone(c.nodes[:]), func(n *node.Node) bool { return n == nil || n.IsWaiting() })
	for i, n := range running {
		if other := running[(i+1)%len(running)]; !n.Reachable(other.ID()) {
			return fmt.Errorf("node %v cannot reach %v", n.ID(), other.ID())
		}
	}
	return nil
}

func (c *diskCluster) checkNoWrongReads(want map[string]string) {
	c.t.Helper()
	c.await(c.checkConnected) // Reads prove nothing while the nodes cannot reach each other
	c.readKeys(want, func(key string, res *kv.Result) {
		if res.Err == nil && !strings.HasPrefix(key, eventualPrefix) && string(res.Item.Value) != want[key] {
			c.t.Fatalf("%s is %.20q, want %.20q or an error", key, res.Item.Value, want[key])
		}
	})
}

// checkKeys returns an error unless every key is readable, and has its value or mayDiffer.
func (c *diskCluster) checkKeys(want map[string]string, mayDiffer func(key string) bool) (err error) {
	if c.nodes[2] == nil {
		c.t.Fatal("node 2 has not started")
	}
	c.readKeys(want, func(key string, res *kv.Result) {
		switch {
		case res.Err != nil:
			err = fmt.Errorf("%s: %w", key, res.Err)
		case string(res.Item.Value) == want[key] || mayDiffer != nil && mayDiffer(key):
		case strings.HasPrefix(key, eventualPrefix):
			err = fmt.Errorf("%s is %.20q, want %.20q", key, res.Item.Value, want[key])
		default:
			c.t.Fatalf("%s is %.20q, want %.20q", key, res.Item.Value, want[key])
		}
	})
	return err
}
