package network

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bradfitz/gomemcache/memcache"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/netns"
)

func TestDamagedHintStore(t *testing.T) {
	harness.RequireFullTier(t)
	const (
		nodes = 5
		last  = nodes - 1
		keys  = 1000
	)
	c, network := newCartCluster(t, nodes)
	first, damaged := c.Members[0], c.Members[last]
	dir := filepath.Join(damaged.Dir, "hints")
	listFiles := func(pattern string) []string {
		files, err := filepath.Glob(filepath.Join(dir, pattern))
		if err != nil || len(files) == 0 {
			t.Fatalf("no file matches %s: %v", pattern, err)
		}
		return files
	}
	// The values are in blob files, so an SSTable has only about a dozen blocks. One flipped bit destroys one of them.
	flipBits := func() {
		for _, path := range listFiles("*.sst") {
			data, err := os.ReadFile(path)
			c.check(err)
			data[len(data)/3] ^= 1
			f, err := os.OpenFile(path, os.O_WRONLY, 0)
			c.check(err)
			_, err = f.Write(data)
			c.check(err)
			c.check(f.Close())
		}
	}
	writeHints := func(prefix string) {
		network.SetPartition(t, netns.LinksBetween([]int{last}, []int{0, 1, 2, 3})...)
		c.AwaitExitCode(4, damaged, "status")
		client := c.clientOf(damaged)
		for i := range keys {
			c.check(client.Set(&memcache.Item{Key: fmt.Sprint(prefix, i), Value: []byte(strings.Repeat(rand.Text(), 200))}))
		}
	}
	awaitKeys := func(prefix string, want int) {
		network.SetPartition(t)
		harness.Eventually(t, "the hints arrive", func() error {
			out, err := c.RunCLI(first, "keys", prefix)
			if got := strings.Count(out, prefix); err == nil && got < want {
				return fmt.Errorf("%d of %d keys", got, want)
			}
			return err
		})
	}
	restart := func(damage func()) {
		damaged.Kill(t)
		damage()
		network.SetPartition(t)
		c.StartNode(last, "")
		c.AwaitStable(nodes)
	}
	awaitReports := func(want int) {
		harness.Eventually(t, fmt.Sprint(want, " nodes report lost hints"), func() error {
			out, err := c.RunCLI(first, "status")
			_, metrics := first.HTTPGet(t, "/metrics")
			if strings.Count(out, "DATA LOSS") != want || !strings.Contains(metrics, fmt.Sprint("\nunkai_nodes_lost_hints ", want)) {
				return fmt.Errorf("the status is %s", out)
			}
			return err
		})
	}
	acknowledge := func() {
		awaitReports(1)
		restart(func() {})
		awaitReports(1)
		c.ExpectCLI(0, "the lost hints of 1 node", first, "recover", "--acknowledge")
		awaitReports(0)
	}

	t.Log("an SSTable is damaged while the node runs")
	writeHints("cart:a")
	damaged.Kill(t)
	c.LaunchNode(last, "") // It writes an SSTable, but cannot hand it off, so few blocks are cached
	harness.Eventually(t, "both stores are open", func() error {
		if strings.Count(damaged.Output.String(), "opened the store") < 2 {
			return harness.ErrNotYet
		}
		return nil
	})
	if _, err := c.clientOf(damaged).Get("cart:a0"); err == nil || errors.Is(err, memcache.ErrCacheMiss) {
		t.Fatalf("a node with an unconfirmed data directory returned %v", err)
	}
	flipBits()
	network.SetPartition(t)
	damaged.AwaitLog(t, "salvaged the readable records")
	awaitKeys("cart:a", keys*9/10)
	acknowledge()

	t.Log("an SSTable is damaged while the node is down")
	writeHints("cart:b")
	restart(func() {}) // Writes an SSTable
	awaitKeys("cart:b", keys)
	restart(flipBits)
	writeHints("cart:c")
	awaitKeys("cart:c", keys)
	acknowledge()

	t.Log("the WAL is cut")
	writeHints("cart:d")
	restart(func() {
		for _, path := range listFiles("*.log") {
			c.check(os.Truncate(path, 100_000))
		}
	})
	acknowledge()

	t.Log("the directory is missing")
	restart(func() { c.check(os.RemoveAll(dir)) })
	acknowledge()
}
