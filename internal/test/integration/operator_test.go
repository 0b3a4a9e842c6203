package integration_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
)

// With one of three nodes dead, detaching a live node would block all writes and requires --force.
// Detaching the dead node does not.
func TestJobThatBlocksWritesRequiresForce(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 3, withDefaults)
		dead := fetchNodeID(t, all[0])
		stop(t, all[0])
		req := api.JobRequest{Kind: "detach", Nodes: []string{fetchNodeID(t, all[2])}}
		var p api.Plan
		if code, text := post(t, all[1], "/v1/plan", req, &p); code != http.StatusOK || !strings.Contains(strings.Join(p.Warnings, "\n"), "--force") {
			t.Errorf("%d %s", code, text)
		}
		req.Epoch = p.Epoch
		if code, text := post(t, all[1], "/v1/jobs", req, nil); code != http.StatusConflict || !strings.Contains(text, "use --force to proceed") {
			t.Errorf("%d %s", code, text)
		}
		var j api.Job
		req.Force = true
		if code, text := post(t, all[1], "/v1/jobs", req, &j); code != http.StatusOK {
			t.Fatalf("%d %s", code, text)
		}
		controlJob(t, all[1], api.JobAction{Action: "cancel"}) // The live nodes are a majority
		awaitJobEnd(t, all[1], j.ID)
		_, j = startJob(t, all[1], "detach", dead)
		if done := awaitJobEnd(t, all[1], j.ID); done.State != api.JobDone {
			t.Errorf("%+v", done)
		}
		dial(t, all[1]).checkKeys(300)
	})
}

// Two of three memory nodes restart empty. No bucket has a quorum until an operator gives up the
// lost replicas. The third node's data is then readable again.
func TestGiveUpLostReplicasRestoresQuorum(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		var dirs []string
		all := startCluster(t, 3, func(c *node.Config) { dirs = append(dirs, c.DataDir) })
		until := time.Now().Add(testTimeout)
		for replicated := false; !replicated; time.Sleep(20 * time.Millisecond) { // Otherwise some keys may exist only on the two that restart
			replicated = true
			for _, m := range fetchNodes(t, all[0]).Nodes {
				replicated = replicated && m.Items == 300
			}
			if time.Now().After(until) {
				t.Fatalf("%+v", fetchNodes(t, all[0]))
			}
		}
		for i := 1; i < 3; i++ {
			stop(t, all[i])
		}
		for i := 1; i < 3; i++ {
			all[i] = startWith(t, func(c *node.Config) { c.DataDir = dirs[i] }, all[0].PeerAddr())
		}
		countRejoined := func(list api.NodeList) (n int) {
			for _, m := range list.Nodes {
				if m.Incarnation == 2 && m.State == "attached" && m.Alive {
					n++
				}
			}
			return n
		}
		for list := fetchNodes(t, all[0]); list.Unavailable != 64 || list.Job != nil || countRejoined(list) != 2; list = fetchNodes(t, all[0]) {
			if time.Now().After(until) {
				t.Fatalf("%+v", list)
			}
			time.Sleep(20 * time.Millisecond)
		}
		req := api.JobRequest{Kind: "rebalance", GiveUpLost: true}
		var p api.Plan
		var j api.Job
		for started := false; !started; time.Sleep(20 * time.Millisecond) {
			code, text := post(t, all[0], "/v1/plan", req, &p)
			if code == http.StatusOK {
				code, text = post(t, all[0], "/v1/jobs", req, &j)
			}
			if started = code == http.StatusOK; !started && (code != http.StatusConflict || time.Now().After(until)) {
				t.Fatalf("%d %s", code, text)
			}
		}
		if p.GivenUpBuckets != 64 || !strings.Contains(p.Warnings[0], "LOST PERMANENTLY") {
			t.Errorf("%d buckets are given up: %q", p.GivenUpBuckets, p.Warnings)
		}
		awaitSettled(t, 3, all...)
		for _, n := range all {
			dial(t, n).checkKeys(300)
		}
	})
}
