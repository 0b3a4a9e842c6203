package integration_test

import (
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
)

// A memory node restarts empty and its attach job is canceled. The cluster automatically
// re-replicates its buckets to the other nodes.
func TestLostReplicasAreRebuilt(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		dir := t.TempDir()
		all := startCluster(t, 4, withDefaults)
		lost := startWith(t, func(c *node.Config) { c.DataDir = dir }, all[0].PeerAddr())
		awaitSettled(t, 5, append(all, lost)...)
		setThrottle(t, all[0], 1)
		stop(t, lost)
		startWith(t, func(c *node.Config) { c.DataDir = dir }, all[0].PeerAddr())
		until := time.Now().Add(testTimeout)
		wait := func(what string, done func() bool) {
			t.Helper()
			for !done() {
				if time.Now().After(until) {
					t.Fatalf("%s: %+v", what, fetchNodes(t, all[0]))
				}
				time.Sleep(20 * time.Millisecond)
			}
		}
		wait("it is not attached", func() bool { return fetchNodes(t, all[0]).Job != nil })
		controlJob(t, all[0], api.JobAction{Action: "cancel"})
		setThrottle(t, all[0], 0)
		wait("no automatic rebalance has finished", func() bool {
			j := fetchJobs(t, all[0]).Ended
			return j[len(j)-1].Kind == "rebalance" && j[len(j)-1].Auto
		})
		// If a replica were still missing, stopping another would make keys unreadable. The
		// restarted node may hold buckets that migrated before the cancel.
		stop(t, all[3])
		dial(t, all[0]).checkKeys(300)
	})
}

// One of two memory nodes restarts empty and receives the data from the other.
func TestOneOfTwoNodesRestartsEmpty(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		var dirs []string
		all := startCluster(t, 2, func(c *node.Config) { dirs = append(dirs, c.DataDir) })
		stop(t, all[1])
		back := startWith(t, func(c *node.Config) { c.DataDir = dirs[1] }, all[0].PeerAddr())
		awaitSettled(t, 2, all[0], back)
		for _, n := range []*node.Node{all[0], back} {
			dial(t, n).checkKeys(300)
		}
	})
}
