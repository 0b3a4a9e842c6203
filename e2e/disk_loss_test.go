package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"unkai/internal/tools/verify"
)

// runWithFaults runs injectFaults under two workloads: that of the linearizability checker, and load. It then
// checks that all replicas are equal, and that the remaining nodes have every acknowledged write
// and no deleted key.
func runWithFaults(c *cluster, load *randomLoad, injectFaults func()) {
	c.t.Helper()
	s := testSeed(c.t)
	ctx, cancel := context.WithTimeout(c.t.Context(), waitTimeout)
	defer cancel()
	type result struct {
		verify.Report
		error
	}
	done := make(chan result, 1)
	go func() {
		r, err := verify.Run(ctx, verify.Config{
			Endpoints: c.endpoints(), Duration: waitTimeout, Clients: 6, Prefix: newKeyPrefix(), Seed: s, Timeout: waitTimeout,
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
		c.t.Fatal(r.error)
	}
	c.t.Logf("%+v, and %d operations of the random load", r.Counts, load.succeeded.Load())
	if !r.Result.Linearizable {
		c.t.Errorf("the history is not linearizable (check timed out: %v)", r.Result.TimedOut)
	}
	c.awaitReplicasEqual()
	checkThroughAllNodes(c, slices.Concat(load.keys...))
}

// A node loses its disk and restarts with the same flags. It joins with a new ID, waits, and logs
// that the old node must be replaced or detached. Either command restores full replication.
func TestDiskWiped(t *testing.T) {
	requireFullTier(t)
	t.Parallel()
	for _, method := range []string{"replace", "detach"} {
		t.Run(method, func(t *testing.T) {
			t.Parallel()
			c := &cluster{t: t}
			c.growTo(3)
			load := newRandomLoad(c)
			runWithFaults(c, load, func() {
				victim := c.members[1]
				oldID := c.nodeID(victim)
				victim.kill(t)
				if err := os.RemoveAll(victim.dir); err != nil {
					t.Fatal(err)
				}
				c.startNode(1, c.members[0].peer)
				newID := c.nodeID(victim)
				if newID == oldID {
					t.Fatalf("node %s kept its ID after losing its disk", oldID)
				}
				load.awaitAcks(200)
				victim.awaitLog(t, "new empty node has the address of an existing member")
				replace := fmt.Sprintf("unkai replace %s %s", oldID, newID)
				victim.awaitLog(t, replace)
				c.awaitCLIOutput(c.members[0], replace, "nodes")
				eventually(t, "the leader logs what it is waiting for", func() error {
					for _, m := range c.members {
						if strings.Contains(m.output.String(), "restart, detach or replace that node") {
							return nil
						}
					}
					return errNotYet
				})
				command := []string{"replace", oldID, newID, "--yes", "--wait"}
				if method == "detach" {
					command = []string{"detach", oldID, "--yes", "--wait"}
				}
				c.runWhenReady(c.members[2], command...)
				c.awaitStable(3)
			})
		})
	}
}

// One node's data directory, and then another node's store, is restored from an older copy. Both
// nodes detect it and start new incarnations. No client reads stale data.
func TestDiskRestored(t *testing.T) {
	requireFullTier(t)
	t.Parallel()
	c := &cluster{t: t}
	c.growTo(3)
	load := newRandomLoad(c)
	runWithFaults(c, load, func() {
		second, third := c.members[1], c.members[2]
		second.stopGracefully(t)
		dirCopy := copyDir(t, second.dir)
		c.startNode(1, "")
		third.stopGracefully(t)
		store := copyDir(t, filepath.Join(third.dir, "store"))
		c.startNode(2, "")
		load.awaitAcks(4000)
		awaitMarkUpdate(c, second, third)
		load.awaitAcks(500)

		before := readIncarnation(c, second)
		second.kill(t)
		load.awaitAcks(200)
		restoreDir(t, dirCopy, second.dir)
		c.startNode(1, "")
		second.awaitLog(t, `"reason":"the data directory is an older copy"`)
		c.awaitStable(3)
		expectNewIncarnation(c, second, before)

		before = readIncarnation(c, third)
		third.kill(t)
		restoreDir(t, store, filepath.Join(third.dir, "store"))
		c.startNode(2, "")
		third.awaitLog(t, "the store is empty or an older copy: this node rejoins empty")
		c.awaitStable(3)
		expectNewIncarnation(c, third, before)
	})
}

// A data directory is restored from an older copy while all nodes are stopped. That node starts
// first, so no peer can tell it that it is stale. Once its peers are up, it rejoins empty.
func TestDiskRestoredWhilePeersAreDown(t *testing.T) {
	requireFullTier(t)
	t.Parallel()
	c := &cluster{t: t}
	c.growTo(3)
	load := newRandomLoad(c)
	second := c.members[1]
	runWithFaults(c, load, func() {
		second.stopGracefully(t)
		old := copyDir(t, second.dir)
		c.startNode(1, "")
		load.awaitAcks(2000)
		awaitMarkUpdate(c, c.members[0]) // This also persists what the node knows about its peers
		before := readIncarnation(c, second)
		for _, m := range c.members {
			m.kill(t)
		}
		restoreDir(t, old, second.dir)
		c.startNode(1, "")
		second.awaitLog(t, "waiting for another node to confirm that the data directory is current")
		awaitMarkUpdate(c, second) // This write must not hide that the directory is stale
		c.startNode(0, "")
		c.startNode(2, "")
		second.awaitLog(t, `"reason":"the data directory is an older copy"`)
		c.awaitStable(3)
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

func readIncarnation(c *cluster, m *member) uint32 {
	c.t.Helper()
	return c.awaitStatus(m).Incarnation
}

func expectNewIncarnation(c *cluster, m *member, before uint32) {
	c.t.Helper()
	if current := readIncarnation(c, m); current <= before {
		c.t.Errorf("%s has incarnation %d, want more than %d", m.name, current, before)
	}
}

// awaitMarkUpdate waits until each node rewrites its "mark" file, which happens every ten seconds.
func awaitMarkUpdate(c *cluster, nodes ...*member) {
	c.t.Helper()
	for _, m := range nodes {
		read := func() string {
			b, err := os.ReadFile(filepath.Join(m.dir, "mark"))
			if err != nil {
				c.t.Fatal(err)
			}
			return string(b)
		}
		first := read()
		eventually(c.t, m.name+" updates its mark file", func() error {
			if read() == first {
				return errNotYet
			}
			return nil
		})
	}
}
