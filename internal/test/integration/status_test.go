package integration_test

import (
	"slices"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/node"
)

// The status, its summary, the metrics and the stats track nodes that stop one by one and return.
func TestStatusTracksNodeFailures(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		dirs := []string{t.TempDir(), t.TempDir(), t.TempDir()}
		open := func(i int, join ...string) *node.Node {
			return startWith(t, func(c *node.Config) { c.DataDir, c.Store, c.Zone = dirs[i], node.StoreDisk, []string{"a", "b", "c"}[i] }, join...)
		}
		first := open(0)
		all := []*node.Node{first, open(1, first.PeerAddr()), open(2, first.PeerAddr())}
		awaitSettled(t, 3, all...)
		ids := []string{fetchNodeID(t, all[0]), fetchNodeID(t, all[1]), fetchNodeID(t, all[2])}

		s, summary := awaitStatus(t, first, func(s *api.Status) bool {
			return s.FaultTolerance.ToleratedFailures() == 1 && s.FaultTolerance.Managers.Spare == 1 && len(s.Links) == 2 && s.Links[0].RoundTrip > 0 && s.Links[1].RoundTrip > 0
		})
		checkContains(t, summary, "tolerates: 1 node failure", "tolerates the failure of any 1 of 3 zones", "safe, one node at a time", "3 of 3 reachable; 1 more can fail")
		if s.Zone != "a" || s.Addresses.Peer != all[0].PeerAddr() {
			t.Errorf("got peer address %q and zone %q", s.Addresses.Peer, s.Zone)
		}
		if v := s.FaultTolerance; !v.RestartSafe || v.Unavailable != 0 || len(v.Unreachable) != 0 || *v.Writes.Zones != 1 || v.Buckets != 64 {
			t.Errorf("%+v", v)
		}
		if l := s.Links[0]; !l.Up || l.Calls == 0 || l.Connects == 0 || l.BytesIn == 0 || l.RoundTrip > 5 {
			t.Errorf("%+v", l)
		}
		list := fetchNodes(t, first)
		if !slices.Equal(list.LiveReplicas, []api.LiveReplicaCount{{Replicas: 3, Buckets: 64}}) {
			t.Errorf("live replicas: %+v", list.LiveReplicas)
		}
		for _, m := range list.Nodes {
			if m.Present != 64 || m.IdealReplicas != 64 || m.Joining+m.Leaving != 0 || m.Replicas != 64 || (m.Link == nil) != (m.ID == ids[0]) {
				t.Errorf("%+v", m)
			}
		}

		stop(t, all[2])
		_, summary = awaitStatus(t, first, func(s *api.Status) bool { return len(s.FaultTolerance.Unreachable) == 1 })
		checkContains(t, summary, "DOWN: node "+ids[2], "tolerates: 0 node failures", "tolerates 0 failures of 2 zones", "not safe: every live node is needed", "one more failure")
		if strings.Contains(summary, "NO QUORUM") {
			t.Error(summary)
		}
		checkContains(t, fetchBody(t, first, "/metrics"), "unkai_survives_writes_nodes 0\n", "unkai_nodes_away 1\n", "unkai_restart_safe 0\n",
			`unkai_peer_up{peer="`+ids[2]+`"} 0`, `unkai_peer_up{peer="`+ids[1]+`"} 1`)
		dial(t, first).set("still", "served")

		stop(t, all[1])
		s, summary = awaitStatus(t, first, func(s *api.Status) bool { return s.FaultTolerance.Unavailable > 0 })
		checkContains(t, summary, "64 of 64 buckets cannot be read or written", "first start or",
			"waits for: node "+min(ids[1], ids[2])+" or "+max(ids[1], ids[2])+": its return makes all keys available", "the topology cannot change")
		if v := s.FaultTolerance; v.ToleratedFailures() != -1 || v.LostBuckets != 0 || len(v.Writes.Buckets) != 16 || v.Managers.Alive != 1 {
			t.Errorf("%+v", v)
		}
		if n := fetchNodes(t, first); n.Unavailable != 64 || n.ToleratedFailures != -1 || !slices.Equal(n.LiveReplicas, []api.LiveReplicaCount{{Replicas: 1, Buckets: 64}}) {
			t.Errorf("%d unavailable buckets, %d tolerated failures, live replicas: %+v", n.Unavailable, n.ToleratedFailures, n.LiveReplicas)
		}
		c := dial(t, first)
		rows := c.roundTrip("stats cluster\r\n")
		for !strings.HasSuffix(rows, "END") {
			rows += "\n" + c.roundTrip("")
		}
		checkContains(t, rows, "buckets_without_write_quorum 64", "survives_reads_nodes -1", "managers_alive 1")
		rows = c.roundTrip("stats peers\r\n")
		for !strings.HasSuffix(rows, "END") {
			rows += "\n" + c.roundTrip("")
		}
		checkContains(t, rows, ids[1]+":up 0", ids[2]+":up 0", ids[1]+":refused ")

		open(1, first.PeerAddr())
		open(2, first.PeerAddr())
		_, summary = awaitStatus(t, first, func(s *api.Status) bool {
			return s.FaultTolerance.ToleratedFailures() == 1 && s.FaultTolerance.RestartSafe
		})
		checkContains(t, summary, "tolerates: 1 node failure", "safe, one node at a time")
	})
}

// The status shows migrating buckets only while a job runs.
func TestStatusShowsRunningJob(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 4, withDefaults)
		setThrottle(t, all[1], 1)
		_, j := startJob(t, all[0], "detach", fetchNodeID(t, all[3]))
		s, summary := awaitStatus(t, all[1], func(s *api.Status) bool { return s.Job != nil && s.Job.ID == j.ID && s.FaultTolerance.Migrating > 0 })
		checkContains(t, summary, "migrating: ", "of 64 buckets are migrating to other replicas")
		if s.Job.Planned.Replicas == 0 || s.FaultTolerance.Unavailable != 0 {
			t.Errorf("%+v %+v", s.Job, s.FaultTolerance)
		}
		checkContains(t, fetchBody(t, all[1], "/metrics"), "unkai_job_running 1\n")
		joining, present := 0, 0
		for _, m := range fetchNodes(t, all[1]).Nodes {
			joining += m.Joining
			present += m.Present
			if leaves := m.State == "leaving"; leaves != (m.IdealReplicas == 0) {
				t.Errorf("%+v", m)
			}
		}
		if joining == 0 || present != 3*64 {
			t.Errorf("%d replicas present, %d joining", present, joining)
		}
		setThrottle(t, all[1], 0)
		awaitJobEnd(t, all[1], j.ID)
		_, summary = awaitStatus(t, all[1], func(s *api.Status) bool {
			return s.Job == nil && s.FaultTolerance.Migrating == 0 && s.FaultTolerance.Nodes == 3
		})
		if strings.Contains(summary, "migrating") {
			t.Error(summary)
		}
		checkContains(t, fetchBody(t, all[1], "/metrics"), "unkai_job_running 0\n", "unkai_buckets_moving 0\n")
	})
}
