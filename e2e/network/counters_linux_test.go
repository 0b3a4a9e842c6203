package network

import (
	"errors"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/bradfitz/gomemcache/memcache"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/netns"
	"unkai/e2e/internal/release"
	"unkai/internal/api"
)

// counterCluster has four nodes, and can cut the last one off.
type counterCluster struct {
	cartCluster
	network *netns.Network
}

const numCounters = 40 // The last node is no replica of about a quarter of them

func (c counterCluster) cutOffLastNode() {
	c.network.SetPartition(c.T, netns.LinksBetween([]int{3}, []int{0, 1, 2})...)
	awaitUnreachable(c.Cluster, c.Members[3], 3)
	for _, m := range c.Members[:3] {
		awaitUnreachable(c.Cluster, m, 1)
	}
}

func (c counterCluster) heal() {
	c.network.SetPartition(c.T)
	c.AwaitReady(c.Members[3])
	harness.Eventually(c.T, "the hints are delivered", func() error {
		var s api.Status
		err := c.Members[3].GetJSON("/v1/status", &s) // The node may be too old for the command
		if err == nil && s.Eventual.Hints > 0 {
			return harness.ErrNotYet
		}
		return err
	})
	old := c.Members[0].Program
	if old == "" {
		c.AwaitReplicasEqual()
		return
	}
	harness.Eventually(c.T, "the earlier release has repaired its replicas", func() error {
		if out, err := exec.Command(old, "repair", "--http", c.Members[0].HTTPAddr).CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
}

// count creates the counters of a kind at a node, and increments them.
func (c counterCluster) count(m *harness.Member, kind string, first, delta uint64, ttl int32) {
	client := c.clientOf(m)
	for k := range numCounters {
		key := fmt.Sprint("cart:", kind, k)
		c.check(client.Add(&memcache.Item{Key: key, Value: strconv.AppendUint(nil, first, 10), Expiration: ttl}))
	}
	c.increment(m, kind, delta)
}

func (c counterCluster) increment(m *harness.Member, kind string, delta uint64) {
	client := c.clientOf(m)
	for k := range numCounters {
		_, err := client.Increment(fmt.Sprint("cart:", kind, k), delta)
		c.check(err)
	}
}

func (c counterCluster) expect(kind, want string) {
	c.T.Helper()
	for _, m := range c.Members {
		client := c.clientOf(m)
		for k := range numCounters {
			it, err := client.Get(fmt.Sprint("cart:", kind, k))
			if c.check(err); strings.TrimSpace(string(it.Value)) != want {
				c.T.Fatalf("%s reads %s as %q, want %s", m.Name, it.Key, it.Value, want)
			}
		}
	}
}

// Counters of 0.7.0 keep their values. After the upgrade, neither a reload nor an expiration during a partition changes
// a total.
func TestCountersInPartitionsAcrossReleases(t *testing.T) {
	t.Parallel()
	harness.RequireFullTier(t)
	release.ForEach(t, release.LastWithoutCounterMarks, func(t *testing.T, old string) {
		c := counterCluster{cartCluster{&harness.Cluster{T: t, Flags: []string{"--buckets", "64"}}}, netns.New(t, 4)}
		for i := range 4 {
			c.Members = append(c.Members, c.network.NewMember(t, i))
			c.Members[i].Program = old
			c.StartNode(i, c.Members[0].Peer)
		}
		c.AwaitStable(4)
		first, last := c.Members[0], c.Members[3]
		c.ChangeCluster(first, "namespace", "set", "cart:", "--r", "1", "--w", "1", "--yes")
		c.AwaitReady(last)

		c.cutOffLastNode()
		c.count(first, "old", 1, 5, 0)
		c.count(last, "old", 3, 5, 0)
		c.heal()
		c.expect("old", "13")
		c.count(first, "reloaded", 0, 1000, 0)

		for _, m := range c.Members {
			m.StopGracefully(t)
			m.Program = ""
		}
		for i := range c.Members {
			c.LaunchNode(i, "")
		}
		c.AwaitStable(4)
		c.expect("old", "13")
		c.ChangeCluster(first, "upgrade", "finish", "--yes")
		c.expect("old", "13")
		c.cutOffLastNode()
		c.increment(first, "old", 1)
		c.reloadCounters(last)
		c.countInTwoWindows(first, last)
		c.heal()
		c.expect("old", "14")
		c.expect("reloaded", "1001")
		c.expect("window", "10")
	})
}

// reloadCounters increments the counters, and reloads those that are missing, as from a database.
func (c counterCluster) reloadCounters(m *harness.Member) {
	client, reloads := c.clientOf(m), 0
	for k := range numCounters {
		key := fmt.Sprint("cart:reloaded", k)
		_, err := client.Increment(key, 1)
		if errors.Is(err, memcache.ErrCacheMiss) {
			reloads++
			err = client.Add(&memcache.Item{Key: key, Value: []byte("1001")})
		}
		c.check(err)
	}
	if reloads == 0 {
		c.T.Fatal("the node has all counters")
	}
}

// countInTwoWindows lets counters expire on each side, and counts again.
func (c counterCluster) countInTwoWindows(sides ...*harness.Member) {
	for _, m := range sides {
		c.count(m, "window", 0, 7, 5)
	}
	for _, m := range sides {
		harness.Eventually(c.T, "the counters have expired", func() error {
			if c.countKeys(m, "cart:window%d", numCounters) > 0 {
				return harness.ErrNotYet
			}
			return nil
		})
		c.count(m, "window", 0, 5, 3600)
	}
}
