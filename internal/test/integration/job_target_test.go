package integration_test

import (
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/node"
)

// A job does not finish while its target is down. Otherwise the empty target would count as a
// replica and a full replica would drop its data. The job reports which node it waits for, and
// resumes when that node returns.
func TestJobWaitsForTarget(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 3, withDefaults)
		dial(t, all[0]).fillKeys(0, 300)
		dir := t.TempDir()
		open := func() *node.Node {
			return startWith(t, func(c *node.Config) { c.DataDir, c.Store, c.Attach = dir, node.StoreDisk, node.AttachManual }, all[0].PeerAddr())
		}
		target := open()
		old, replacement := fetchNodeID(t, all[2]), fetchNodeID(t, target)
		setThrottle(t, all[0], 1)
		_, j := startJob(t, all[0], "replace", old, replacement)
		awaitJob(t, all[0], j.ID, func(api.Job) bool { return fetchNodes(t, all[0]).Migrating > 0 })
		stop(t, target)
		setThrottle(t, all[0], 0)
		waiting := awaitJob(t, all[0], j.ID, func(j api.Job) bool {
			return strings.Contains(strings.Join(j.WaitReasons, "\n"), " buckets: "+replacement)
		})
		if waiting.State != api.JobRunning {
			t.Fatalf("the job ended without its target: %+v", waiting)
		}
		target = open()
		if done := awaitJobEnd(t, all[0], j.ID); done.State != api.JobDone {
			t.Errorf("%+v", done)
		}
		dial(t, target).checkKeys(300)
	})
}

// An automatic job is canceled when its target dies, so that other jobs can start. The target is
// attached when it returns.
func TestAutomaticJobAbandonsDeadTarget(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 2, withDefaults)
		controlJob(t, all[0], api.JobAction{Action: "auto-replace", AutoReplaceSeconds: new(1.0)})
		setThrottle(t, all[0], 1)
		dir, addr := t.TempDir(), stableAddr()
		open := func() *node.Node {
			return startWith(t, func(c *node.Config) { c.DataDir, c.Store, c.Peer = dir, node.StoreDisk, addr }, all[0].PeerAddr())
		}
		target := open()
		name := fetchNodeID(t, target)
		top := awaitNodes(t, all[0], func(n api.NodeList) bool { return n.Job != nil && n.Job.Auto && n.Migrating > 0 })
		stop(t, target)
		canceled := awaitJobEnd(t, all[0], top.Job.ID)
		if canceled.State != api.JobCancelled || len(canceled.UnresponsiveNodes) != 1 || !strings.HasPrefix(canceled.UnresponsiveNodes[0], name) {
			t.Errorf("%+v", canceled)
		}
		setThrottle(t, all[0], 0)
		target = open()
		awaitSettled(t, 3, all[0], all[1], target)
		awaitNodes(t, all[0], func(n api.NodeList) bool {
			return n.Job == nil && n.Migrating == 0 && len(n.Nodes) == 3 && n.Nodes[0].Replicas == n.Nodes[1].Replicas && n.Nodes[1].Replicas == n.Nodes[2].Replicas
		})
		dial(t, target).checkKeys(300)
	})
}
