package node_test

import (
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
)

// A job whose target has died does not go on without it: it would count as a replica that
// holds nothing, and one that holds everything would forget it. It waits, says for whom, and
// goes on when the target is back.
func TestAJobWaitsForItsTarget(t *testing.T) {
	virtual(t, func(t *testing.T) {
		all := cluster(t, 3, plain)
		dial(t, all[0]).fill(0, 300)
		dir := t.TempDir()
		open := func() *node.Node {
			return built(t, func(c *node.Config) { c.DataDir, c.Store, c.Attach = dir, node.StoreDisk, node.AttachManual }, all[0].PeerAddr())
		}
		target := open()
		old, heir := idOf(t, all[2]), idOf(t, target)
		throttle(t, all[0], 1)
		_, j := begin(t, all[0], "replace", old, heir)
		awaited(t, all[0], j.ID, func(api.Job) bool { return nodes(t, all[0]).Migrating > 0 })
		stop(t, target)
		throttle(t, all[0], 0)
		waits := awaited(t, all[0], j.ID, func(j api.Job) bool {
			return strings.Contains(strings.Join(j.WaitReasons, "\n"), " buckets: "+heir)
		})
		if waits.State != api.JobRunning {
			t.Fatalf("it has ended without its target: %+v", waits)
		}
		target = open()
		if done := ended(t, all[0], j.ID); done.State != api.JobDone {
			t.Errorf("%+v", done)
		}
		dial(t, target).check(300)
	})
}

// A job that began by itself is not left to an operator when its target has died: it ends, so
// that others can begin. When the target is back it gets its share all the same.
func TestAJobOfItsOwnGivesItsTargetUp(t *testing.T) {
	virtual(t, func(t *testing.T) {
		all := cluster(t, 2, plain)
		order(t, all[0], api.JobAction{Action: "auto-replace", AutoReplaceSeconds: new(1.0)})
		throttle(t, all[0], 1)
		dir, at := t.TempDir(), lasting()
		open := func() *node.Node {
			return built(t, func(c *node.Config) { c.DataDir, c.Store, c.Peer = dir, node.StoreDisk, at }, all[0].PeerAddr())
		}
		target := open()
		name := idOf(t, target)
		top := awaitedTopology(t, all[0], func(n api.NodeList) bool { return n.Job != nil && n.Job.Auto && n.Migrating > 0 })
		stop(t, target)
		gaveUp := ended(t, all[0], top.Job.ID)
		if gaveUp.State != api.JobCancelled || len(gaveUp.UnresponsiveNodes) != 1 || !strings.HasPrefix(gaveUp.UnresponsiveNodes[0], name) {
			t.Errorf("%+v", gaveUp)
		}
		throttle(t, all[0], 0)
		target = open()
		settled(t, 3, all[0], all[1], target)
		awaitedTopology(t, all[0], func(n api.NodeList) bool {
			return n.Job == nil && n.Migrating == 0 && len(n.Nodes) == 3 && n.Nodes[0].Replicas == n.Nodes[1].Replicas && n.Nodes[1].Replicas == n.Nodes[2].Replicas
		})
		dial(t, target).check(300)
	})
}

// awaitedTopology looks at the nodes until they are as they should be.
func awaitedTopology(t *testing.T, n *node.Node, want func(api.NodeList) bool) api.NodeList {
	t.Helper()
	for until := time.Now().Add(patience); ; time.Sleep(20 * time.Millisecond) {
		switch all := nodes(t, n); {
		case want(all):
			return all
		case time.Now().After(until):
			t.Fatalf("it does not come to that: %+v", all)
		}
	}
}
