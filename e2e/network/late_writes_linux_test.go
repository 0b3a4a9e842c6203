package network

import (
	"fmt"
	"strings"
	"testing"

	"github.com/bradfitz/gomemcache/memcache"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/netns"
)

// A prefix is deleted while a node is partitioned. That node's earlier writes disappear, and its later
// ones survive, also across its crash.
func TestWritesAfterMissedPrefixDeleteSurvive(t *testing.T) {
	harness.RequireFullTier(t)
	const nodes = 3
	c, network := newCartCluster(t, nodes)
	first, isolated := c.Members[0], c.Members[2]
	storeKeys := func(keys string) { // A Conn also reads a strong key, which the isolated node cannot
		for key := range strings.FieldsSeq(keys) {
			c.MustRunCLI(isolated, "set", key, "1")
		}
	}
	storeKeys("cart:1 cart:2 cart:replicated")
	network.SetPartition(t, netns.LinksBetween([]int{2}, []int{0, 1})...)
	storeKeys("cart:3 cart:unreplicated")
	c.MustRunCLI(first, "delete", "--prefix", "cart:", "--yes")
	const later = "cart:1 cart:2 cart:3 cart:4"
	storeKeys(later)
	isolated.Kill(t)
	network.SetPartition(t)
	c.StartNode(2, "")
	c.AwaitStable(nodes)
	c.AwaitReplicasEqual()
	c.ExpectListing(first, later)
	harness.Eventually(t, "only the later writes use space", func() error {
		if items := harness.Connect(t, isolated.Process).ReadStat(t, "curr_items"); items != "4" {
			return fmt.Errorf("%s items", items)
		}
		return nil
	})
}

// Late increments add to a counter that starts again at 0. They must not add to a reloaded total, which includes them.
func TestLateIncrementsAddToRecreatedCounter(t *testing.T) {
	harness.RequireFullTier(t)
	c, network := newCartCluster(t, 3)
	majority, isolated := c.clientOf(c.Members[0]), c.clientOf(c.Members[2])
	increment := func(client *memcache.Client, key string, delta, want uint64) {
		t.Helper()
		if got, err := client.Increment(key, delta); err != nil || got != want {
			t.Errorf("%s: got %d, %v, want %d", key, got, err, want)
		}
	}
	var keys []string
	for i := range 20 {
		key := fmt.Sprintf("cart:%d:%d", i%2, i)
		keys = append(keys, key)
		c.check(majority.Set(&memcache.Item{Key: key, Value: []byte("0")}))
		increment(majority, key, 100, 100)
	}
	c.AwaitReplicasEqual()
	network.SetPartition(t, netns.LinksBetween([]int{2}, []int{0, 1})...)
	c.MustRunCLI(c.Members[0], "delete", "--prefix", "cart:0:", "--yes")
	c.AwaitExitCode(4, c.Members[2], "status")
	totals := map[string]uint64{}
	for i, key := range keys {
		if i%2 == 1 {
			c.check(majority.Delete(key))
		}
		firstValue, total := "0", uint64(50)
		if isReloaded := i >= len(keys)/2; isReloaded {
			firstValue, total = "150", 150
		}
		totals[key] = total
		c.check(majority.Add(&memcache.Item{Key: key, Value: []byte(firstValue)}))
		increment(isolated, key, 50, 150)
	}
	network.SetPartition(t)
	c.AwaitStable(3)
	c.AwaitReplicasEqual()
	for _, key := range keys {
		increment(majority, key, 1, totals[key]+1)
	}
}
