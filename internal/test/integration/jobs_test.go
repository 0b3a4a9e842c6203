package integration_test

import (
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
)

func TestAttachWaitsForTheOperator(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 3, withDefaults)
		extra := []*node.Node{startWith(t, withManualAttach, all[0].PeerAddr()), startWith(t, withManualAttach, all[0].PeerAddr())}
		for range 60 { // Longer than an automatic attach takes
			for _, m := range fetchNodes(t, all[1]).Nodes {
				if m.Manual && m.State != "recognised" {
					t.Fatalf("%+v", m)
				}
			}
			time.Sleep(50 * time.Millisecond)
		}
		p, j := startJob(t, all[2], "attach", extra[0].PeerAddr(), fetchNodeID(t, extra[1])[:12])
		if p.NodeTolerance.Before != 1 || p.NodeTolerance.After != 1 || p.Moves.Replicas < 70 || p.Moves.Bytes == 0 || j.Planned != p.Moves || len(p.Warnings) > 0 {
			t.Errorf("%+v\n%+v", p, j)
		}
		done := awaitJobEnd(t, all[0], j.ID)
		if done.State != api.JobDone || done.Migrated.Replicas != p.Moves.Replicas || done.Migrated.Bytes < p.Moves.Bytes/2 || done.Migrated.Bytes > 2*p.Moves.Bytes {
			t.Errorf("planned %+v, migrated %+v", p.Moves, done.Migrated)
		}
		all = append(all, extra...)
		awaitSettled(t, 5, all...)
		for _, n := range all {
			dial(t, n).checkKeys(300)
		}
		for _, w := range []api.JobRequest{{Kind: "detach", Nodes: []string{"nobody"}}, {Kind: "dance"}, {Kind: "detach"}, {Kind: "weigh", Nodes: []string{extra[0].PeerAddr()}, Weight: 1001}} {
			if code, text := post(t, all[0], "/v1/plan", w, nil); code != 400 {
				t.Errorf("%+v: %d %s", w, code, text)
			}
		}
	})
}

// A node is drained without any client errors, including for its own clients. It then stops, and
// its data directory cannot be reused.
func TestDetachALiveNode(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 4, withShortDrain)
		dir := t.TempDir()
		leaver := startWith(t, func(c *node.Config) { c.DataDir, c.Store = dir, node.StoreDisk }, all[0].PeerAddr())
		awaitSettled(t, 5, append(all, leaver)...)
		id := fetchNodeID(t, leaver)
		p := startPooledClients(t, append(slices.Clone(all), leaver)...)
		_, j := startJob(t, all[0], "detach", id)
		done := awaitJobEnd(t, all[2], j.ID)
		if done.State != api.JobDone || done.Migrated.Replicas != done.Planned.Replicas {
			t.Errorf("%+v", done)
		}
		select {
		case <-leaver.Done():
		case <-time.After(testTimeout):
			t.Fatal("the removed node is still running")
		}
		if err := leaver.Err(); err == nil || !strings.Contains(err.Error(), "empty data directory") {
			t.Errorf("it stopped with %v", err)
		}
		p.stop()
		if n := p.failures.Load(); n > 0 {
			t.Errorf("%d operations of %d failed", n, p.replies.Load())
		}
		if list := awaitSettled(t, 4, all...); len(list.Nodes) != 4 {
			t.Errorf("%+v", list.Nodes)
		}
		for _, n := range all {
			dial(t, n).checkKeys(300)
		}
		cfg := node.DefaultConfig()
		cfg.DataDir, cfg.Join, cfg.Listen, cfg.Peer, cfg.HTTP = dir, []string{all[0].PeerAddr()}, "127.0.0.1:0", "127.0.0.1:0", ""
		cfg.CacheBytes, cfg.Log = 8<<20, slog.New(slog.DiscardHandler)
		if n, err := startNode(t.Context(), t, cfg); err == nil {
			stop(t, n)
			t.Error("a removed node was started again")
		} else if !strings.Contains(err.Error(), "removed") {
			t.Error(err)
		}
	})
}

// The other nodes re-replicate a dead node's buckets. If the node returns, it learns that it was
// removed.
func TestDetachADeadNode(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 4, withDefaults)
		dir := t.TempDir()
		dead := startWith(t, func(c *node.Config) { c.DataDir, c.Store, c.Peer = dir, node.StoreDisk, stableAddr() }, all[0].PeerAddr())
		awaitSettled(t, 5, append(all, dead)...)
		dial(t, all[0]).fillKeys(0, 300)
		id, peer := fetchNodeID(t, dead), dead.PeerAddr()
		stop(t, dead)
		awaitNodes(t, all[1], func(l api.NodeList) bool { return len(l.Nodes) == 5 && l.ToleratedFailures == 0 })
		p, j := startJob(t, all[1], "detach", id)
		if p.NodeTolerance.Before != 0 || p.NodeTolerance.After != 1 || len(p.Warnings) != 1 || !strings.Contains(p.Warnings[0], id) {
			t.Errorf("%+v", p)
		}
		for _, f := range p.Flows {
			if f.From == id {
				t.Errorf("the plan copies from the dead node: %+v", f)
			}
		}
		if done := awaitJobEnd(t, all[0], j.ID); done.State != api.JobDone {
			t.Errorf("%+v", done)
		}
		awaitSettled(t, 4, all...)
		for _, n := range all {
			dial(t, n).checkKeys(300)
		}
		cfg := node.DefaultConfig()
		cfg.DataDir, cfg.Listen, cfg.Peer, cfg.HTTP = dir, "127.0.0.1:0", peer, ""
		cfg.CacheBytes, cfg.Log = 8<<20, slog.New(slog.DiscardHandler)
		back, err := startNode(t.Context(), t, cfg) // Its stored topology predates the removal
		if err == nil {
			select {
			case <-back.Done():
			case <-time.After(testTimeout):
				t.Error("the removed node is still running")
			}
			err = back.Err()
			stop(t, back)
		}
		if err == nil || !strings.Contains(err.Error(), "removed") {
			t.Errorf("it ended with %v", err)
		}
	})
}

func TestReplace(t *testing.T) {
	runVirtualSmoke(t, func(t *testing.T) {
		all := startCluster(t, 3, withDefaults)
		replacement := startWith(t, withManualAttach, all[0].PeerAddr())
		p, j := startJob(t, replacement, "replace", fetchNodeID(t, all[1]), replacement.PeerAddr())
		if p.Moves.Buckets != 64 || p.Moves.Replicas != 64 || len(p.Flows) != 3 { // Every node holds every bucket and sends those it coordinates
			t.Errorf("%+v", p)
		}
		if done := awaitJobEnd(t, replacement, j.ID); done.State != api.JobDone {
			t.Errorf("%+v", done)
		}
		<-all[1].Done()
		awaitSettled(t, 3, all[0], replacement, all[2])
		dial(t, replacement).checkKeys(300)
		stop(t, all[0]) // The quorum now needs the replacement
		dial(t, replacement).checkKeys(300)
	})
}

// A heavily throttled job can be paused and resumed, and finishes once the throttle is lifted. A
// second job is rejected while it runs.
func TestPauseResumeThrottle(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 4, withDefaults)
		if list := controlJob(t, all[1], api.JobAction{Action: "throttle", Throttle: 1}); list.Throttle != 1 {
			t.Fatalf("%+v", list)
		}
		p, j := startJob(t, all[0], "detach", fetchNodeID(t, all[3]))
		maxBytes, bytesFrom := int64(0), map[string]int64{}
		for _, f := range p.Flows {
			bytesFrom[f.From] += f.Bytes
			maxBytes = max(maxBytes, bytesFrom[f.From])
		}
		if p.EstimatedSeconds != float64(maxBytes) || p.Throttle != 1 || p.EstimateBasis != "throttle" || j.ExpectedSeconds != p.EstimatedSeconds || maxBytes == 0 {
			t.Errorf("at 1 byte per second the plan estimates %v s (%s) and the job %v s", p.EstimatedSeconds, p.EstimateBasis, j.ExpectedSeconds)
		}
		if code, text := post(t, all[2], "/v1/jobs", api.JobRequest{Kind: "detach", Nodes: []string{fetchNodeID(t, all[2])}}, nil); code != 409 || !strings.Contains(text, fmt.Sprintf("job %d (detach) is running", j.ID)) {
			t.Errorf("another job: %d %s", code, text)
		}
		paused := controlJob(t, all[2], api.JobAction{Action: "pause", JobID: j.ID}).Running
		if paused == nil || paused.State != api.JobPaused || !slices.Contains(paused.WaitReasons, "'unkai job resume': the job is paused") {
			t.Fatalf("%+v", paused)
		}
		if code, text := post(t, all[2], "/v1/job", api.JobAction{Action: "pause", JobID: j.ID + 1}, nil); code != 409 {
			t.Error(code, text)
		}
		setThrottle(t, all[0], 0)
		if current := fetchJobs(t, all[0]).Running; current == nil || current.State != api.JobPaused {
			t.Errorf("%+v", current)
		}
		controlJob(t, all[1], api.JobAction{Action: "resume"})
		if done := awaitJobEnd(t, all[0], j.ID); done.State != api.JobDone {
			t.Errorf("%+v", done)
		}
		for _, n := range all[:3] {
			dial(t, n).checkKeys(300)
		}
		if code, text := post(t, all[1], "/v1/job", api.JobAction{Action: "resume"}, nil); code != 409 || !strings.Contains(text, "no job is running") {
			t.Error(code, text)
		}
	})
}

func TestCancel(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 3, withDefaults)
		startReaders(t, all...)
		setThrottle(t, all[0], 200)
		extra := startWith(t, withManualAttach, all[0].PeerAddr())
		_, j := startJob(t, all[0], "attach", extra.PeerAddr())
		awaitJob(t, all[0], j.ID, func(j api.Job) bool { return j.Migrated.Buckets > 0 })
		controlJob(t, extra, api.JobAction{Action: "cancel"})
		done := awaitJobEnd(t, all[1], j.ID)
		if done.State != api.JobCancelled || done.Migrated.Buckets == 0 || done.Migrated.Buckets >= done.Planned.Buckets {
			t.Errorf("%+v", done)
		}
		all = append(all, extra)
		for _, n := range all {
			dial(t, n).checkKeys(300)
		}
		setThrottle(t, all[0], 0)
		_, j = startJob(t, all[2], "rebalance")
		if done := awaitJobEnd(t, all[0], j.ID); done.State != api.JobDone || done.Migrated.Buckets == 0 {
			t.Errorf("%+v", done)
		}
		for _, m := range awaitSettled(t, 4, all...).Nodes {
			if m.Replicas != 48 {
				t.Errorf("%+v", m)
			}
		}
		for _, n := range all {
			dial(t, n).checkKeys(300)
		}
	})
}

// A request that repeats the running job returns that job, and one that is already satisfied is a
// no-op. Any other request conflicts with the running job.
func TestJobRequestsAreIdempotent(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 3, withDefaults)
		extra := startWith(t, withManualAttach, all[0].PeerAddr())
		awaitNodes(t, all[0], func(l api.NodeList) bool { return len(l.Nodes) == 4 })
		requestJob := func(kind string, n *node.Node) (code int, p api.Plan, j api.Job) {
			t.Helper()
			w := api.JobRequest{Kind: kind, Nodes: []string{n.ID().String()}}
			if code, text := post(t, all[1], "/v1/plan", w, &p); code != http.StatusOK {
				t.Logf("%s: %d %s", kind, code, text)
				return code, p, j
			}
			w.Epoch = p.Epoch
			code, text := post(t, all[1], "/v1/jobs", w, &j)
			if code != http.StatusOK {
				t.Logf("%s: %d %s", kind, code, text)
			}
			return code, p, j
		}
		checkRepeatedJob := func(kind string, state string) {
			t.Helper()
			setThrottle(t, all[0], 60)
			_, first := startJob(t, all[0], kind, extra.ID().String())
			code, p, j := requestJob(kind, extra)
			if code != http.StatusOK || j.ID != first.ID || !strings.Contains(p.NoOpReason, fmt.Sprintf("already %s by job %d", state, first.ID)) || p.Moves.Buckets != 0 {
				t.Errorf("%s: %d, job %d of %d: %q", kind, code, j.ID, first.ID, p.NoOpReason)
			}
			if code, _, _ := requestJob("detach", all[2]); code != http.StatusConflict {
				t.Errorf("another change while it runs: %d", code)
			}
			setThrottle(t, all[0], 0)
			if done := awaitJobEnd(t, all[0], first.ID); done.State != api.JobDone {
				t.Errorf("%+v", done)
			}
		}
		checkRepeatedJob("attach", "being attached")
		awaitSettled(t, 4, append(slices.Clone(all), extra)...)
		if code, p, j := requestJob("attach", extra); code != http.StatusOK || j.ID != 0 || j.State != api.JobDone || !strings.Contains(p.NoOpReason, "already attached; nothing") {
			t.Errorf("%d %q %+v", code, p.NoOpReason, j)
		}
		zone := ""
		for want, w := range map[string]api.JobRequest{
			"the cluster is already balanced": {Kind: "rebalance"},
			"already has weight 1":            {Kind: "weigh", Nodes: []string{extra.ID().String()}, Weight: 1},
			`already in zone ""`:              {Kind: "weigh", Nodes: []string{extra.ID().String()}, Zone: &zone},
		} {
			var p api.Plan
			var j api.Job
			before := fetchJobs(t, all[0])
			code, text := post(t, all[1], "/v1/plan", w, &p)
			if jobCode, jobText := post(t, all[1], "/v1/jobs", w, &j); jobCode != http.StatusOK || code != http.StatusOK || !strings.Contains(p.NoOpReason, want) || j.ID != 0 || j.State != api.JobDone {
				t.Errorf("%s: %d %q, %d %q", want, code, text, jobCode, jobText)
			}
			if current := fetchJobs(t, all[0]); len(current.Ended) != len(before.Ended) || current.Running != nil {
				t.Errorf("%s: a job was started: %+v", want, current)
			}
		}
		checkRepeatedJob("detach", "being detached")
	})
}

// Of two concurrent job requests, one succeeds and the other conflicts.
func TestConcurrentJobRequests(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 4, withDefaults)
		setThrottle(t, all[0], 60)
		codes := make([]int, 2)
		texts := make([]string, 2)
		started := make([]api.Job, 2)
		var both sync.WaitGroup
		for i := range codes {
			both.Go(func() {
				codes[i], texts[i] = post(t, all[i], "/v1/jobs", api.JobRequest{Kind: "weigh", Nodes: []string{all[i].PeerAddr()}, Weight: 2}, &started[i])
			})
		}
		both.Wait()
		if codes[0]+codes[1] != 200+409 {
			t.Fatal(codes, texts)
		}
		setThrottle(t, all[3], 0)
		if done := awaitJobEnd(t, all[2], max(started[0].ID, started[1].ID)); done.Kind != "weigh" || done.State != api.JobDone {
			t.Errorf("%+v", done)
		}
		for _, n := range all {
			dial(t, n).checkKeys(300)
		}
	})
}

// The leader of the managers stops during a job, and another manager finishes the job.
func TestJobSurvivesLeaderFailure(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 4, func(c *node.Config) { c.Store = node.StoreDisk })
		var first string
		for _, m := range fetchNodes(t, all[0]).Nodes {
			if m.Manager && first == "" {
				first = m.ID
			}
		}
		var others []*node.Node
		var leader *node.Node
		for _, n := range all {
			if fetchNodeID(t, n) == first {
				leader = n
			} else {
				others = append(others, n)
			}
		}
		setThrottle(t, others[0], 200)
		extra := startWith(t, withManualAttach, others[0].PeerAddr())
		_, j := startJob(t, others[0], "attach", extra.PeerAddr())
		awaitJob(t, others[0], j.ID, func(j api.Job) bool { return j.Migrated.Buckets > 0 })
		stop(t, leader)
		setThrottle(t, others[1], 0)
		if done := awaitJobEnd(t, others[1], j.ID); done.State != api.JobDone || done.Migrated.Replicas != done.Planned.Replicas ||
			done.Migrated.Bytes < done.Planned.Bytes*2/3 || done.Migrated.Bytes > done.Planned.Bytes*3/2 {
			t.Errorf("%+v", done)
		}
		for _, n := range append(others, extra) {
			dial(t, n).checkKeys(300)
		}
	})
}

// A dead node is replaced automatically if auto-replace is enabled.
func TestAutoReplace(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 5, withDefaults)
		stop(t, all[4])
		// Enable it only now: a stall of the machine can make a live node unresponsive for a
		// second.
		controlJob(t, all[0], api.JobAction{Action: "auto-replace", AutoReplaceSeconds: new(1.0)})
		awaitNodes(t, all[0], func(l api.NodeList) bool { return len(l.Nodes) == 4 })
		awaitSettled(t, 4, all[:4]...)
		last := fetchJobs(t, all[1]).Ended
		if j := last[len(last)-1]; j.Kind != "detach" || !j.Auto || j.State != api.JobDone {
			t.Errorf("%+v", j)
		}
		dial(t, all[0]).checkKeys(300)
	})
}

// Auto-replace does nothing if two nodes are dead, or if fewer than N nodes would remain. It logs
// the reason.
func TestAutoReplaceSkipsUnsafeCases(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		for _, test := range []struct {
			nodes, dead int
			wantLog     string
		}{{5, 2, "an operator must handle multiple failures"}, {3, 1, "too few for 3 replicas"}} {
			var log syncBuffer
			all := startCluster(t, test.nodes, func(c *node.Config) { c.Log = slog.New(slog.NewTextHandler(&log, nil)) })
			for _, n := range all[test.nodes-test.dead:] {
				stop(t, n)
			}
			controlJob(t, all[0], api.JobAction{Action: "auto-replace", AutoReplaceSeconds: new(1.0)})
			pollUntil(t, "the log message: "+test.wantLog, func() bool { return strings.Contains(log.String(), test.wantLog) })
			time.Sleep(time.Second) // No job may start later either
			if list := fetchNodes(t, all[0]); len(list.Nodes) != test.nodes || list.Job != nil {
				t.Errorf("%+v", list)
			}
		}
	})
}
