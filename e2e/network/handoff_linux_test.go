package network

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/netns"
	"unkai/internal/api"
	"unkai/internal/test/testenv"
)

// sendForKeys sends a request for each of the keys 0 to count-1, in pipelines on several connections. format has one
// %d. Each reply must be want.
func sendForKeys(t *testing.T, m *harness.Member, count int, format, want string) {
	t.Helper()
	const conns, depth = 4, 250
	harness.RunConcurrently(t, m.Process, conns, func(i int, conn *harness.Conn) error {
		defer func() { _ = conn.Close() }() // A detached node waits for its clients
		for first := i * depth; first < count; first += conns * depth {
			var request strings.Builder
			last := min(first+depth, count)
			for k := first; k < last; k++ {
				fmt.Fprintf(&request, format, k)
			}
			replies, err := conn.TryRequest(request.String())
			if err != nil || strings.Count(replies, want) != last-first {
				return fmt.Errorf("keys %d to %d: %.200q, %w", first, last, replies, err)
			}
		}
		return nil
	})
}

// countKeys returns how many of the keys 0 to count-1 exist.
func (c cartCluster) countKeys(m *harness.Member, format string, count int) (found int) {
	const perRequest = 500
	client := c.clientOf(m)
	for first := 0; first < count; first += perRequest {
		var keys []string
		for k := first; k < min(first+perRequest, count); k++ {
			keys = append(keys, fmt.Sprintf(format, k))
		}
		items, err := client.GetMulti(keys)
		c.check(err)
		found += len(items)
	}
	return found
}

// A partitioned node accepts writes, and is detached. The others delete keys, so their watermarks are ready to advance
// when it returns. The test logs the rates of its handoff and of a bucket migration; see docs/BENCHMARKS.md.
func TestRetiredNodeHandsOffAllWrites(t *testing.T) {
	t.Parallel()
	keys := int(harness.EnvInt("UNKAI_E2E_HANDOFF_KEYS", testenv.ByTier[int64](5000, 60_000)))
	const deletedKeys = 4000
	c, network := cartCluster{&harness.Cluster{T: t, UseDefaultTimeout: testenv.IsFull()}}, netns.New(t, 4)
	network.StartNodes(c.Cluster)
	first, retired := c.Members[0], c.Members[3]
	for _, prefix := range []string{"cart:", harness.MarkerKey} {
		c.ChangeCluster(first, "namespace", "set", prefix, "--r", "1", "--w", "1", "--yes")
	}
	c.AwaitReady(retired)
	id := c.NodeID(retired)

	network.SetPartition(t, netns.LinksBetween([]int{3}, []int{0, 1, 2})...)
	awaitUnreachable(c.Cluster, retired, 3)
	for _, m := range c.Members[:3] {
		awaitUnreachable(c.Cluster, m, 1)
	}
	sendForKeys(t, retired, keys, "set cart:%d 0 0 100\r\n"+strings.Repeat("v", 100)+"\r\n", "STORED")
	c.awaitFinding(retired, "handoff")
	sendForKeys(t, first, deletedKeys, "set cart:gone%d 0 0 1\r\nv\r\n", "STORED")
	sendForKeys(t, first, deletedKeys, "delete cart:gone%d\r\n", "DELETED")
	c.MustRunCLI(first, "detach", id, "--yes", "--wait")

	network.SetPartition(t)
	healedAt := time.Now()
	harness.Eventually(t, "the retired node has left", func() error {
		var list api.NodeList
		err := first.GetJSON("/v1/nodes", &list)
		if err == nil && len(list.Nodes)+len(list.Retired) > 3 {
			return harness.ErrNotYet
		}
		return err
	})
	handoff := time.Since(healedAt)
	retired.Kill(t)
	c.Members = c.Members[:3]
	c.AwaitReplicasEqual()
	if found := c.countKeys(first, "cart:%d", keys); found != keys {
		t.Errorf("%d of %d acknowledged writes are lost", keys-found, keys)
	}
	if found := c.countKeys(first, "cart:gone%d", deletedKeys); found > 0 {
		t.Errorf("%d deleted keys have returned", found)
	}
	if !testenv.IsFull() {
		return
	}

	// A new node receives three quarters of the keys.
	c.Members = append(c.Members, network.NewMember(t, 3))
	c.LaunchNode(3, first.Peer, "--attach", "manual")
	c.AwaitCLIOutput(first, c.Members[3].Peer, "nodes", "--json")
	c.AwaitReady(first)
	attachedAt := time.Now()
	c.MustRunCLI(first, "attach", c.Members[3].Peer, "--yes", "--wait")
	migration := time.Since(attachedAt)
	t.Logf("handoff: %v, %.0f keys/s", handoff.Round(100*time.Millisecond), float64(keys)/handoff.Seconds())
	t.Logf("migration: %v, %.0f keys/s", migration.Round(100*time.Millisecond), 0.75*float64(keys)/migration.Seconds())
}

func (c cartCluster) awaitFinding(m *harness.Member, code string) {
	c.T.Helper()
	harness.Eventually(c.T, "the status has the finding "+code, func() error {
		out, _ := c.RunCLI(m, "status", "--all") // It exits with an error while the cluster is not healthy
		if !strings.Contains(out, "["+code+"]") {
			return fmt.Errorf("%w: %s", harness.ErrNotYet, out)
		}
		return nil
	})
}

// A node whose hint store is full says so in its status and its log. A delete still works there, and the finding ends
// with the partition.
func TestFullHintStoreIsReported(t *testing.T) {
	t.Parallel()
	c := cartCluster{&harness.Cluster{T: t, Flags: []string{"--store", "memory", "--memory", "16MiB", "--buckets", "64"}}}
	network := netns.New(t, 5)
	network.StartNodes(c.Cluster)
	alone := c.Members[4]
	c.ChangeCluster(c.Members[0], "namespace", "set", "cart:", "--r", "1", "--w", "1", "--yes")
	c.AwaitReady(alone)
	network.SetPartition(t, netns.LinksBetween([]int{4}, []int{0, 1, 2, 3})...)
	awaitUnreachable(c.Cluster, alone, 4)

	client, stored := c.clientOf(alone), 0
	for ; ; stored++ {
		err := client.Set(&memcache.Item{Key: fmt.Sprint("cart:", stored), Value: bytes.Repeat([]byte("v"), 10_000)})
		if err != nil && strings.Contains(err.Error(), "store is full") {
			break
		}
		c.check(err)
	}
	c.awaitFinding(alone, "hint_store_full")
	alone.AwaitLog(t, "the hint store is full")
	const deleted = 20
	for k := range deleted {
		c.check(client.Delete(fmt.Sprint("cart:", k)))
	}

	network.SetPartition(t)
	harness.Eventually(t, "the hints are delivered", func() error {
		s, err := c.ReadStatus(alone)
		if err == nil && s.Eventual.Hints > 0 {
			return errors.New("hints remain")
		}
		return err
	})
	c.AwaitExitCode(0, alone, "status")
	c.AwaitReplicasEqual()
	if found := c.countKeys(c.Members[0], "cart:%d", stored); found != stored-deleted {
		t.Errorf("%d keys exist, want %d", found, stored-deleted)
	}
}
