package node_test

import (
	"encoding/json"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
)

// page is what a node's side door answers.
func page(t *testing.T, n *node.Node, path string) string {
	t.Helper()
	resp, err := httpClient(t).Get("http://" + n.HTTPAddr().String() + path)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// told waits until a node's status is as it should be, and gives it with its words.
func told(t *testing.T, n *node.Node, want func(*api.Status) bool) (s api.Status, words string) {
	t.Helper()
	for until := time.Now().Add(patience); ; time.Sleep(20 * time.Millisecond) {
		s = api.Status{}
		if err := json.Unmarshal([]byte(page(t, n, "/v1/status")), &s); err != nil {
			t.Fatal(err)
		}
		if s.FaultTolerance != nil && want(&s) {
			for _, l := range s.FaultTolerance.Describe() {
				words += l[0] + ": " + l[1] + "\n"
			}
			return s, words
		}
		if time.Now().After(until) {
			t.Fatalf("it does not come to that: %+v", s.FaultTolerance)
		}
	}
}

func contains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, p := range parts {
		if !strings.Contains(text, p) {
			t.Errorf("%q is not in\n%s", p, text)
		}
	}
}

// Nodes stop one after the other and come back: what the status says, its words,
// the metrics and the rows of stats follow.
func TestStatusFollowsTheCluster(t *testing.T) {
	virtual(t, func(t *testing.T) {
		dirs := []string{t.TempDir(), t.TempDir(), t.TempDir()}
		open := func(i int, join ...string) *node.Node {
			return built(t, func(c *node.Config) { c.DataDir, c.Store, c.Zone = dirs[i], node.StoreDisk, []string{"a", "b", "c"}[i] }, join...)
		}
		first := open(0)
		all := []*node.Node{first, open(1, first.PeerAddr()), open(2, first.PeerAddr())}
		settled(t, 3, all...)
		ids := []string{idOf(t, all[0]), idOf(t, all[1]), idOf(t, all[2])}

		s, words := told(t, first, func(s *api.Status) bool {
			return s.FaultTolerance.ToleratedFailures() == 1 && s.FaultTolerance.Managers.Spare == 1 && len(s.Links) == 2 && s.Links[0].RoundTrip > 0 && s.Links[1].RoundTrip > 0
		})
		contains(t, words, "tolerates: 1 node failure", "tolerates the failure of any 1 of 3 zones", "safe, one node at a time", "3 of 3 reachable; 1 more can fail")
		if s.Zone != "a" || s.Addresses.Peer != all[0].PeerAddr() {
			t.Errorf("it says that it is at %q, in zone %q", s.Addresses.Peer, s.Zone)
		}
		if v := s.FaultTolerance; !v.RestartSafe || v.Unavailable != 0 || len(v.Unreachable) != 0 || *v.Writes.Zones != 1 || v.Buckets != 64 {
			t.Errorf("%+v", v)
		}
		if l := s.Links[0]; !l.Up || l.Calls == 0 || l.Connects == 0 || l.BytesIn == 0 || l.RoundTrip > 5 {
			t.Errorf("%+v", l)
		}
		known := nodes(t, first)
		if !slices.Equal(known.LiveReplicas, []api.LiveReplicaCount{{Replicas: 3, Buckets: 64}}) {
			t.Errorf("replicas that answer: %+v", known.LiveReplicas)
		}
		for _, m := range known.Nodes {
			if m.Present != 64 || m.IdealReplicas != 64 || m.Joining+m.Leaving != 0 || m.Replicas != 64 || (m.Link == nil) != (m.ID == ids[0]) {
				t.Errorf("%+v", m)
			}
		}

		stop(t, all[2])
		_, words = told(t, first, func(s *api.Status) bool { return len(s.FaultTolerance.Unreachable) == 1 })
		contains(t, words, "down: "+ids[2], "tolerates: 0 node failures", "tolerates 0 failures of 2 zones", "not safe: every live node is needed", "one more failure")
		if strings.Contains(words, "NO QUORUM") {
			t.Error(words)
		}
		contains(t, page(t, first, "/metrics"), "unkai_survives_writes_nodes 0\n", "unkai_nodes_away 1\n", "unkai_restart_safe 0\n",
			`unkai_peer_up{peer="`+ids[2]+`"} 0`, `unkai_peer_up{peer="`+ids[1]+`"} 1`)
		dial(t, first).set("still", "served")

		stop(t, all[1])
		s, words = told(t, first, func(s *api.Status) bool { return s.FaultTolerance.Unavailable > 0 })
		contains(t, words, "64 of 64 buckets cannot be written", "64 of 64 buckets cannot be read", "first recover",
			"recover: node "+ids[1]+": makes 64 buckets available again", "recover: node "+ids[2]+": makes 64 buckets available again", "the topology cannot change")
		if v := s.FaultTolerance; v.ToleratedFailures() != -1 || v.LostBuckets != 0 || len(v.Writes.Buckets) != 16 || v.Managers.Alive != 1 {
			t.Errorf("%+v", v)
		}
		if n := nodes(t, first); n.Unavailable != 64 || n.ToleratedFailures != -1 || !slices.Equal(n.LiveReplicas, []api.LiveReplicaCount{{Replicas: 1, Buckets: 64}}) {
			t.Errorf("%d buckets are unavailable, survives %d, replicas that answer: %+v", n.Unavailable, n.ToleratedFailures, n.LiveReplicas)
		}
		c := dial(t, first)
		rows := c.line("stats cluster\r\n")
		for !strings.HasSuffix(rows, "END") {
			rows += "\n" + c.line("")
		}
		contains(t, rows, "buckets_without_write_quorum 64", "survives_reads_nodes -1", "managers_alive 1")
		rows = c.line("stats peers\r\n")
		for !strings.HasSuffix(rows, "END") {
			rows += "\n" + c.line("")
		}
		contains(t, rows, ids[1]+":up 0", ids[2]+":up 0", ids[1]+":refused ")

		open(1, first.PeerAddr())
		open(2, first.PeerAddr())
		_, words = told(t, first, func(s *api.Status) bool {
			return s.FaultTolerance.ToleratedFailures() == 1 && s.FaultTolerance.RestartSafe
		})
		contains(t, words, "tolerates: 1 node failure", "safe, one node at a time")
	})
}

// What is on its way is seen while a job runs, and is not when it has ended.
func TestStatusShowsAJob(t *testing.T) {
	virtual(t, func(t *testing.T) {
		all := cluster(t, 4, plain)
		throttle(t, all[1], 1)
		_, j := begin(t, all[0], "detach", idOf(t, all[3]))
		s, words := told(t, all[1], func(s *api.Status) bool { return s.Job != nil && s.Job.ID == j.ID && s.FaultTolerance.Migrating > 0 })
		contains(t, words, "migrating: ", "of 64 buckets are migrating to other replicas")
		if s.Job.Planned.Replicas == 0 || s.FaultTolerance.Unavailable != 0 {
			t.Errorf("%+v %+v", s.Job, s.FaultTolerance)
		}
		contains(t, page(t, all[1], "/metrics"), "unkai_job_running 1\n")
		joining, present := 0, 0
		for _, m := range nodes(t, all[1]).Nodes {
			joining += m.Joining
			present += m.Present
			if leaves := m.State == "leaving"; leaves != (m.IdealReplicas == 0) {
				t.Errorf("%+v", m)
			}
		}
		if joining == 0 || present != 3*64 {
			t.Errorf("%d replicas, and %d come", present, joining)
		}
		throttle(t, all[1], 0)
		ended(t, all[1], j.ID)
		_, words = told(t, all[1], func(s *api.Status) bool {
			return s.Job == nil && s.FaultTolerance.Migrating == 0 && s.FaultTolerance.Nodes == 3
		})
		if strings.Contains(words, "migrating") {
			t.Error(words)
		}
		contains(t, page(t, all[1], "/metrics"), "unkai_job_running 0\n", "unkai_buckets_moving 0\n")
	})
}
