package disk

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/workload"
	"unkai/internal/tools/verify"
)

// runWithFaults runs injectFaults under two workloads: that of the linearizability checker, and load. It then
// checks that all replicas are equal, and that the remaining nodes have every acknowledged write
// and no deleted key.
func runWithFaults(c *harness.Cluster, load *randomLoad, injectFaults func()) {
	c.T.Helper()
	s := harness.Seed(c.T)
	ctx, cancel := context.WithTimeout(c.T.Context(), harness.WaitTimeout)
	defer cancel()
	type result struct {
		verify.Report
		error
	}
	done := make(chan result, 1)
	go func() {
		r, err := verify.Run(ctx, verify.Config{
			Endpoints: c.Endpoints(), Duration: harness.WaitTimeout, Clients: 6, Prefix: harness.NewKeyPrefix(), Seed: s, Timeout: harness.WaitTimeout,
		})
		done <- result{r, err}
	}()
	load.runDuring(s, func() {
		load.awaitAcks(500)
		injectFaults()
		load.awaitAcks(500)
	})
	cancel()
	r := <-done
	if r.error != nil {
		c.T.Fatal(r.error)
	}
	c.T.Logf("%+v, and %d operations of the random load", r.Counts, load.succeeded.Load())
	if !r.Result.Linearizable {
		c.T.Errorf("the history is not linearizable (check timed out: %v)", r.Result.TimedOut)
	}
	c.AwaitReplicasEqual()
	workload.CheckThroughAllNodes(c, slices.Concat(load.keys...))
}

// A node loses its disk and restarts with the same flags. It joins with a new ID, waits, and logs
// that the old node must be replaced or detached. Either command restores full replication.
func TestDiskWiped(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	for _, method := range []string{"replace", "detach"} {
		t.Run(method, func(t *testing.T) {
			t.Parallel()
			c := &harness.Cluster{T: t}
			c.GrowTo(3)
			load := newRandomLoad(c)
			runWithFaults(c, load, func() {
				victim := c.Members[1]
				oldID := c.NodeID(victim)
				victim.Kill(t)
				if err := os.RemoveAll(victim.Dir); err != nil {
					t.Fatal(err)
				}
				c.StartNode(1, c.Members[0].Peer)
				newID := c.NodeID(victim)
				if newID == oldID {
					t.Fatalf("node %s kept its ID after losing its disk", oldID)
				}
				load.awaitAcks(200)
				victim.AwaitLog(t, "new empty node has the address of an existing member")
				replace := fmt.Sprintf("unkai replace %s %s", oldID, newID)
				victim.AwaitLog(t, replace)
				c.AwaitCLIOutput(c.Members[0], replace, "nodes")
				harness.Eventually(t, "the status gives the same advice", func() error {
					if out, err := c.RunCLI(c.Members[0], "status"); !strings.Contains(out, replace+" --disk-lost") {
						return errors.Join(err, errors.New(out))
					}
					return nil
				})
				harness.Eventually(t, "the leader logs what it is waiting for", func() error {
					for _, m := range c.Members {
						if strings.Contains(m.Output.String(), "restart, detach or replace that node") {
							return nil
						}
					}
					return harness.ErrNotYet
				})
				command := []string{"replace", oldID, newID, "--yes", "--wait"}
				if method == "detach" {
					command = []string{"detach", oldID, "--yes", "--wait"}
				}
				c.RunWhenReady(c.Members[2], command...)
				c.AwaitStable(3)
			})
		})
	}
}

// One node's data directory, and then another node's store, is restored from an older copy. Both
// nodes detect it and start new incarnations. No client reads stale data.
func TestDiskRestored(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	c := &harness.Cluster{T: t}
	c.GrowTo(3)
	load := newRandomLoad(c)
	runWithFaults(c, load, func() {
		second, third := c.Members[1], c.Members[2]
		second.StopGracefully(t)
		dirCopy := harness.CopyDir(t, second.Dir)
		c.StartNode(1, "")
		third.StopGracefully(t)
		store := harness.CopyDir(t, filepath.Join(third.Dir, "store"))
		c.StartNode(2, "")
		load.awaitAcks(4000)
		awaitMarkUpdate(c, second, third)
		load.awaitAcks(500)

		before := readIncarnation(c, second)
		second.Kill(t)
		load.awaitAcks(200)
		restoreDir(t, dirCopy, second.Dir)
		c.StartNode(1, "")
		second.AwaitLog(t, `"reason":"the data directory is an older copy"`)
		c.AwaitStable(3)
		expectNewIncarnation(c, second, before)

		before = readIncarnation(c, third)
		third.Kill(t)
		restoreDir(t, store, filepath.Join(third.Dir, "store"))
		c.StartNode(2, "")
		third.AwaitLog(t, "the store is empty or an older copy: this node rejoins empty")
		c.AwaitStable(3)
		expectNewIncarnation(c, third, before)
	})
}

// A data directory is restored from an older copy while all nodes are stopped. That node starts
// first, so no peer can tell it that it is stale. Once its peers are up, it rejoins empty.
func TestDiskRestoredWhilePeersAreDown(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	c := &harness.Cluster{T: t}
	c.GrowTo(3)
	load := newRandomLoad(c)
	second := c.Members[1]
	runWithFaults(c, load, func() {
		second.StopGracefully(t)
		old := harness.CopyDir(t, second.Dir)
		c.StartNode(1, "")
		load.awaitAcks(2000)
		awaitMarkUpdate(c, c.Members[0]) // This also persists what the node knows about its peers
		before := readIncarnation(c, second)
		for _, m := range c.Members {
			m.Kill(t)
		}
		restoreDir(t, old, second.Dir)
		c.StartNode(1, "")
		second.AwaitLog(t, "waiting for another node to confirm that the data directory is current")
		awaitMarkUpdate(c, second) // This write must not hide that the directory is stale
		c.StartNode(0, "")
		c.StartNode(2, "")
		second.AwaitLog(t, `"reason":"the data directory is an older copy"`)
		c.AwaitStable(3)
		expectNewIncarnation(c, second, before)
	})
}

// restoreDir replaces dir by the copy at from.
func restoreDir(t *testing.T, from, dir string) {
	t.Helper()
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(from, dir); err != nil {
		t.Fatal(err)
	}
}

func readIncarnation(c *harness.Cluster, m *harness.Member) uint32 {
	c.T.Helper()
	return c.AwaitStatus(m).Incarnation
}

func expectNewIncarnation(c *harness.Cluster, m *harness.Member, before uint32) {
	c.T.Helper()
	if current := readIncarnation(c, m); current <= before {
		c.T.Errorf("%s has incarnation %d, want more than %d", m.Name, current, before)
	}
}

// awaitMarkUpdate waits until each node rewrites its "mark" file, which happens every ten seconds.
func awaitMarkUpdate(c *harness.Cluster, nodes ...*harness.Member) {
	c.T.Helper()
	for _, m := range nodes {
		read := func() string {
			b, err := os.ReadFile(filepath.Join(m.Dir, "mark"))
			if err != nil {
				c.T.Fatal(err)
			}
			return string(b)
		}
		first := read()
		harness.Eventually(c.T, m.Name+" updates its mark file", func() error {
			if read() == first {
				return harness.ErrNotYet
			}
			return nil
		})
	}
}
