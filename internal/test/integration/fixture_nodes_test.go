package integration_test

import (
	"context"
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/gateway"
	"unkai/internal/node"
	"unkai/internal/server/redis"
	"unkai/internal/server/redis/script"
)

// This file starts and stops nodes, clusters and gateways.

// testTimeout bounds every wait in these tests. It is long because CI machines are slow, and only
// failing tests reach it.
const testTimeout = 2 * time.Minute

// testRequestTimeout is the default request timeout in tests. It is long enough to tolerate a slow
// disk.
const testRequestTimeout = 20 * time.Second

// pollUntil waits for a condition, and fails the test after testTimeout.
func pollUntil(t *testing.T, what string, isDone func() bool) {
	t.Helper()
	for deadline := time.Now().Add(testTimeout); !isDone(); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

func testConfig(t *testing.T, kind string) node.Config {
	t.Helper()
	c := node.DefaultConfig()
	c.DataDir, c.Store = filepath.Join(t.TempDir(), "data"), kind
	c.Listen, c.Peer, c.HTTP = "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
	c.MemoryBytes, c.CacheBytes, c.RequestTimeout = 64<<20, 16<<20, testRequestTimeout
	c.Log = slog.New(slog.DiscardHandler)
	return c
}

func start(t *testing.T, c node.Config) *node.Node {
	t.Helper()
	n, err := startNode(t.Context(), t, c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { stop(t, n) })
	return n
}

func stop(t *testing.T, n *node.Node) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	if err := n.Stop(ctx); err != nil {
		t.Error(err)
	}
}

// startWith starts a cluster node after set has adjusted its configuration.
func startWith(t *testing.T, set func(*node.Config), join ...string) *node.Node {
	t.Helper()
	cfg := node.DefaultConfig()
	cfg.DataDir, cfg.Store, cfg.Join = t.TempDir(), node.StoreMemory, join
	cfg.Listen, cfg.Peer, cfg.HTTP = "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
	cfg.MemoryBytes, cfg.CacheBytes, cfg.Buckets, cfg.RequestTimeout = 64<<20, 8<<20, 64, testRequestTimeout
	cfg.MinAutoReplace = time.Second
	cfg.Log = slog.New(slog.DiscardHandler)
	set(&cfg)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	n, err := startNode(ctx, t, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { stop(t, n) })
	return n
}

func withDefaults(*node.Config) {}

func withManualAttach(c *node.Config) { c.Attach = node.AttachManual }

func enableRedis(cfg *node.Config) {
	cfg.Redis = redis.Settings{Listen: cfg.Listen, Scripts: script.NewEngine()}
}

// startCluster starts size attached nodes and stores 300 keys.
func startCluster(t *testing.T, size int, set func(*node.Config)) []*node.Node {
	t.Helper()
	all := []*node.Node{startWith(t, set)}
	for range size - 1 {
		all = append(all, startWith(t, set, all[0].PeerAddr()))
	}
	awaitSettled(t, size, all...)
	dial(t, all[0]).fillKeys(0, 300)
	return all
}

// startMember starts a cluster node on free ports.
func startMember(t *testing.T, kind, dir string, join ...string) *node.Node {
	t.Helper()
	return startMemberAtLevel(t, topology.MaxFeatureLevel, kind, dir, join...)
}

// startMemberAtLevel is like startMember, but bootstraps a cluster at the given feature level.
func startMemberAtLevel(t *testing.T, level int, kind, dir string, join ...string) *node.Node {
	t.Helper()
	return startMemberAt(t, "127.0.0.1:0", level, kind, dir, join...)
}

// startMemberAt is like startMemberAtLevel, but uses addr as the peer address.
func startMemberAt(t *testing.T, addr string, level int, kind, dir string, join ...string) *node.Node {
	t.Helper()
	cfg := node.DefaultConfig()
	cfg.FeatureLevel = level
	cfg.DataDir, cfg.Store, cfg.Join = dir, kind, join
	cfg.Listen, cfg.Peer, cfg.HTTP = "127.0.0.1:0", addr, "127.0.0.1:0"
	cfg.MemoryBytes, cfg.CacheBytes, cfg.Buckets, cfg.RequestTimeout = 64<<20, 8<<20, 64, testRequestTimeout
	cfg.Log = slog.New(slog.DiscardHandler)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	n, err := startNode(ctx, t, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { stop(t, n) })
	return n
}

// startThreeMembers starts a three-node cluster and returns its data directories and nodes.
func startThreeMembers(t *testing.T, kind string) (dirs []string, all []*node.Node) {
	t.Helper()
	dirs = []string{t.TempDir(), t.TempDir(), t.TempDir()}
	all = []*node.Node{startMember(t, kind, dirs[0])}
	for _, dir := range dirs[1:] {
		all = append(all, startMember(t, kind, dir, all[0].PeerAddr()))
	}
	awaitSettled(t, 3, all...)
	return dirs, all
}

// startDiskCluster starts three disk nodes and also returns the data directory of the last.
func startDiskCluster(t *testing.T) (all []*node.Node, dir string) {
	return startDiskClusterAtLevel(t, topology.MaxFeatureLevel)
}

func startDiskClusterAtLevel(t *testing.T, level int) (all []*node.Node, dir string) {
	all = startCluster(t, 2, func(c *node.Config) { c.Store, c.FeatureLevel = node.StoreDisk, level })
	dir = t.TempDir()
	all = append(all, startMember(t, node.StoreDisk, dir, all[0].PeerAddr()))
	awaitSettled(t, 3, all...)
	return all, dir
}

// awaitSettled waits until want nodes are attached and no bucket is migrating.
func awaitSettled(t *testing.T, want int, all ...*node.Node) api.NodeList {
	t.Helper()
	for until := time.Now().Add(testTimeout); ; time.Sleep(20 * time.Millisecond) {
		list, isSettled := fetchSettled(t, want, all)
		if isSettled {
			return list
		}
		if time.Now().After(until) {
			t.Fatalf("want %d attached nodes, got %+v", want, fetchNodes(t, all[0]))
		}
	}
}

// fetchSettled returns the last node's list of nodes, if all of them agree that the cluster has settled.
func fetchSettled(t *testing.T, want int, all []*node.Node) (list api.NodeList, isSettled bool) {
	t.Helper()
	// A list costs a call to every node, so the conditions that need none come first.
	for _, n := range all {
		if n.IsWaiting() || n.Topology().CountMigrating() > 0 {
			return list, false
		}
	}
	for i, n := range all {
		previousEpoch := list.Epoch
		list = fetchNodes(t, n)
		attached := 0
		for _, m := range list.Nodes {
			if m.State == "attached" && m.Replicas > 0 {
				attached++
			}
		}
		isIdle := list.Migrating == 0 && list.Job == nil
		isTolerant := list.ToleratedFailures >= (min(want, 3)-1)/2
		hasSameEpoch := i == 0 || list.Epoch == previousEpoch
		if attached != want || !isIdle || !isTolerant || !hasSameEpoch {
			return list, false
		}
	}
	return list, true
}

func startGateway(t *testing.T, n *node.Node, prefix string) *gateway.Gateway {
	t.Helper()
	cfg := gateway.DefaultConfig()
	cfg.Join, cfg.Listen, cfg.HTTP, cfg.RequestTimeout = []string{n.PeerAddr()}, "127.0.0.1:0", "127.0.0.1:0", testRequestTimeout
	cfg.Prefix, cfg.Log = prefix, slog.New(slog.DiscardHandler)
	g, err := gateway.Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := g.Stop(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return g
}

// skewedClock is a system clock that a test can set wrong.
type skewedClock struct{ offset atomic.Int64 }

func (c *skewedClock) now() int64 { return time.Now().UnixMilli() + c.offset.Load() }

func (c *skewedClock) set(offset time.Duration) { c.offset.Store(offset.Milliseconds()) }

// shortDrainTimeout expires quickly but is long enough to observe.
const shortDrainTimeout = 5 * time.Second

func withShortDrain(c *node.Config) { c.DrainTimeout = shortDrainTimeout }

// withLongDrain sets a drain timeout that never expires during a test.
func withLongDrain(c *node.Config) { c.DrainTimeout = 10 * testTimeout }
