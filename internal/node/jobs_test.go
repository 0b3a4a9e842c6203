package node_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
)

// built is a node of a cluster with settings of its own.
func built(t *testing.T, set func(*node.Config), join ...string) *node.Node {
	t.Helper()
	cfg := node.DefaultConfig()
	cfg.DataDir, cfg.Store, cfg.Join = t.TempDir(), node.StoreMemory, join
	cfg.Listen, cfg.Peer, cfg.HTTP = "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
	cfg.MemoryBytes, cfg.CacheBytes, cfg.Buckets, cfg.RequestTimeout = 64<<20, 8<<20, 64, unhurried
	cfg.MinAutoReplace = time.Second
	cfg.Log = slog.New(slog.DiscardHandler)
	set(&cfg)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	n, err := startNode(ctx, t, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { stop(t, n) })
	return n
}

func plain(*node.Config) {}

func manual(c *node.Config) { c.Attach = node.AttachManual }

// cluster is so many attached nodes with 300 keys.
func cluster(t *testing.T, size int, set func(*node.Config)) []*node.Node {
	t.Helper()
	all := []*node.Node{built(t, set)}
	for range size - 1 {
		all = append(all, built(t, set, all[0].PeerAddr()))
	}
	settled(t, size, all...)
	dial(t, all[0]).fill(0, 300)
	return all
}

// post asks a node to do something. A machine that stands still may cost the cluster its
// decision, and then it is asked again.
func post(t *testing.T, n *node.Node, path string, v, answer any) (code int, text string) {
	t.Helper()
	for until := time.Now().Add(patience); ; time.Sleep(20 * time.Millisecond) {
		if code, text = posted(t, n, path, v, answer); code != http.StatusServiceUnavailable || time.Now().After(until) {
			return code, text
		}
	}
}

// posted asks once.
func posted(t *testing.T, n *node.Node, path string, v, answer any) (int, string) {
	t.Helper()
	b, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := httpClient(t).Post("http://"+n.HTTPAddr().String()+path, "application/json", bytes.NewReader(b))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if b, err = io.ReadAll(resp.Body); err != nil {
		t.Fatal(err)
	}
	if resp.StatusCode == http.StatusOK && answer != nil {
		if err := json.Unmarshal(b, answer); err != nil {
			t.Fatalf("%s: %v", b, err)
		}
	}
	return resp.StatusCode, string(b)
}

// order steers jobs.
func order(t *testing.T, n *node.Node, o api.JobAction) (seen api.JobList) {
	t.Helper()
	if code, text := post(t, n, "/v1/job", o, &seen); code != http.StatusOK {
		t.Fatalf("%s: %d %s", o.Action, code, text)
	}
	return seen
}

// throttle limits all jobs to so many bytes a second, 0: to none.
func throttle(t *testing.T, n *node.Node, rate int64) {
	t.Helper()
	order(t, n, api.JobAction{Action: "throttle", Throttle: rate})
}

// asks has a client ask each node for something, over and over until the test ends: buckets
// set out by turns then.
func asks(t *testing.T, all ...*node.Node) {
	t.Helper()
	var clients sync.WaitGroup
	var conns []net.Conn
	for _, n := range all {
		c := visited(t, n)
		conns = append(conns, c)
		clients.Go(func() {
			in := bufio.NewReader(c)
			for i := 0; ; i++ {
				if _, err := fmt.Fprintf(c, "get nothing%d\r\n", i%100); err != nil {
					return // the test has ended
				}
				if _, err := in.ReadString('\n'); err != nil {
					return
				}
				time.Sleep(5 * time.Millisecond) // other tests run beside it
			}
		})
	}
	t.Cleanup(func() {
		for _, c := range conns {
			_ = c.Close()
		}
		clients.Wait()
	})
}

// begin begins a job, after looking at its plan.
func begin(t *testing.T, n *node.Node, kind string, names ...string) (api.Plan, api.Job) {
	t.Helper()
	var p api.Plan
	var j api.Job
	w := api.JobRequest{Kind: kind, Nodes: names}
	for until := time.Now().Add(patience); ; time.Sleep(50 * time.Millisecond) {
		code, text := post(t, n, "/v1/plan", w, &p)
		if code == 200 && guessed(t, n, &p) && time.Now().Before(until) {
			continue
		}
		if code == 200 {
			w.Epoch = p.Epoch
			code, text = post(t, n, "/v1/jobs", w, &j)
		}
		if code == 200 {
			return p, j
		}
		if code != http.StatusConflict || time.Now().After(until) { // else: changing, or forgetting
			t.Fatalf("%s %v: %d %s", kind, names, code, text)
		}
		w.Epoch = 0
	}
}

// guessed reports whether a plan guesses what a node holds that is there: on a busy machine it
// may not have answered in time.
func guessed(t *testing.T, n *node.Node, p *api.Plan) bool {
	t.Helper()
	return slices.ContainsFunc(nodes(t, n).Nodes, func(m api.Node) bool {
		return m.Alive && slices.ContainsFunc(p.Warnings, func(w string) bool { return strings.HasPrefix(w, "node "+m.ID+" is unreachable") })
	})
}

func jobs(t *testing.T, n *node.Node) (j api.JobList) {
	t.Helper()
	resp, err := httpClient(t).Get("http://" + n.HTTPAddr().String() + "/v1/jobs")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if err := json.NewDecoder(resp.Body).Decode(&j); err != nil {
		t.Fatal(err)
	}
	return j
}

// awaited waits until a job has ended, or does what until says.
func awaited(t *testing.T, n *node.Node, id int, until func(api.Job) bool) api.Job {
	t.Helper()
	var seen api.JobList
	for limit := time.Now().Add(patience); time.Now().Before(limit); time.Sleep(20 * time.Millisecond) {
		seen = jobs(t, n)
		for _, j := range seen.Ended {
			if j.ID == id {
				return j
			}
		}
		if j := seen.Running; j != nil && j.ID == id && until != nil && until(*j) {
			return *j
		}
	}
	t.Fatalf("job %d does not come to its end: %+v", id, seen.Running)
	return api.Job{}
}

func ended(t *testing.T, n *node.Node, id int) api.Job {
	t.Helper()
	return awaited(t, n, id, nil)
}

// idOf is a node's id.
func idOf(t *testing.T, n *node.Node) string {
	t.Helper()
	for _, m := range nodes(t, n).Nodes {
		if m.Peer == n.PeerAddr() {
			return m.ID
		}
	}
	t.Fatal("a node does not know itself")
	return ""
}

func TestAttachWaitsForTheOperator(t *testing.T) {
	virtual(t, func(t *testing.T) {
		all := cluster(t, 3, plain)
		extra := []*node.Node{built(t, manual, all[0].PeerAddr()), built(t, manual, all[0].PeerAddr())}
		for range 60 { // longer than attaching by itself takes
			for _, m := range nodes(t, all[1]).Nodes {
				if m.Manual && m.State != "recognised" {
					t.Fatalf("%+v", m)
				}
			}
			time.Sleep(50 * time.Millisecond)
		}
		p, j := begin(t, all[2], "attach", extra[0].PeerAddr(), idOf(t, extra[1])[:12])
		if p.NodeTolerance.Before != 1 || p.NodeTolerance.After != 1 || p.Moves.Replicas < 70 || p.Moves.Bytes == 0 || j.Planned != p.Moves || len(p.Warnings) > 0 {
			t.Errorf("%+v\n%+v", p, j)
		}
		done := ended(t, all[0], j.ID)
		if done.State != api.JobDone || done.Migrated.Replicas != p.Moves.Replicas || done.Migrated.Bytes < p.Moves.Bytes/2 || done.Migrated.Bytes > 2*p.Moves.Bytes {
			t.Errorf("planned %+v, and it was %+v", p.Moves, done.Migrated)
		}
		all = append(all, extra...)
		settled(t, 5, all...)
		for _, n := range all {
			dial(t, n).check(300)
		}
		for _, w := range []api.JobRequest{{Kind: "detach", Nodes: []string{"nobody"}}, {Kind: "dance"}, {Kind: "detach"}, {Kind: "weigh", Nodes: []string{extra[0].PeerAddr()}, Weight: 1001}} {
			if code, text := post(t, all[0], "/v1/plan", w, nil); code != 400 {
				t.Errorf("%+v: %d %s", w, code, text)
			}
		}
	})
}

// A node is drained while clients write, at it too, none of whom is told of an error, and
// then stops by itself; its directory is of no use any more.
func TestDetachALiveNode(t *testing.T) {
	virtual(t, func(t *testing.T) {
		all := cluster(t, 4, short)
		dir := t.TempDir()
		leaver := built(t, func(c *node.Config) { c.DataDir, c.Store = dir, node.StoreDisk }, all[0].PeerAddr())
		settled(t, 5, append(all, leaver)...)
		id := idOf(t, leaver)
		p := visit(t, append(slices.Clone(all), leaver)...)
		_, j := begin(t, all[0], "detach", id)
		done := ended(t, all[2], j.ID)
		if done.State != api.JobDone || done.Migrated.Replicas != done.Planned.Replicas {
			t.Errorf("%+v", done)
		}
		select {
		case <-leaver.Done():
		case <-time.After(patience):
			t.Fatal("a removed node goes on")
		}
		if err := leaver.Err(); err == nil || !strings.Contains(err.Error(), "empty data directory") {
			t.Errorf("it stopped with %v", err)
		}
		p.stop()
		if n := p.failures.Load(); n > 0 {
			t.Errorf("%d operations of %d failed", n, p.asked.Load())
		}
		if seen := settled(t, 4, all...); len(seen.Nodes) != 4 {
			t.Errorf("%+v", seen.Nodes)
		}
		for _, n := range all {
			dial(t, n).check(300)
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

// What a dead node held is brought by the others; when it comes back it is told.
func TestDetachADeadNode(t *testing.T) {
	virtual(t, func(t *testing.T) {
		all := cluster(t, 4, plain)
		dir := t.TempDir()
		dead := built(t, func(c *node.Config) { c.DataDir, c.Store, c.Peer = dir, node.StoreDisk, lasting() }, all[0].PeerAddr())
		settled(t, 5, append(all, dead)...)
		dial(t, all[0]).fill(0, 300)
		id, peer := idOf(t, dead), dead.PeerAddr()
		stop(t, dead)
		for len(nodes(t, all[1]).Nodes) != 5 || nodes(t, all[1]).ToleratedFailures != 0 {
			time.Sleep(20 * time.Millisecond)
		}
		p, j := begin(t, all[1], "detach", id)
		if p.NodeTolerance.Before != 0 || p.NodeTolerance.After != 1 || len(p.Warnings) != 1 || !strings.Contains(p.Warnings[0], id) {
			t.Errorf("%+v", p)
		}
		for _, f := range p.Flows {
			if f.From == id {
				t.Errorf("a dead node gives something: %+v", f)
			}
		}
		if done := ended(t, all[0], j.ID); done.State != api.JobDone {
			t.Errorf("%+v", done)
		}
		settled(t, 4, all...)
		for _, n := range all {
			dial(t, n).check(300)
		}
		cfg := node.DefaultConfig()
		cfg.DataDir, cfg.Listen, cfg.Peer, cfg.HTTP = dir, "127.0.0.1:0", peer, ""
		cfg.CacheBytes, cfg.Log = 8<<20, slog.New(slog.DiscardHandler)
		back, err := startNode(t.Context(), t, cfg) // it knows only what was when it stopped
		if err == nil {
			select {
			case <-back.Done():
			case <-time.After(patience):
				t.Error("a removed node was not told")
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
	virtual(t, func(t *testing.T) {
		all := cluster(t, 3, plain)
		by := built(t, manual, all[0].PeerAddr())
		p, j := begin(t, by, "replace", idOf(t, all[1]), by.PeerAddr())
		if p.Moves.Buckets != 64 || p.Moves.Replicas != 64 || len(p.Flows) != 3 { // all hold all, and bring what they coordinate
			t.Errorf("%+v", p)
		}
		if done := ended(t, by, j.ID); done.State != api.JobDone {
			t.Errorf("%+v", done)
		}
		<-all[1].Done()
		settled(t, 3, all[0], by, all[2])
		dial(t, by).check(300)
		stop(t, all[0]) // the new one counts
		dial(t, by).check(300)
	})
}

// A job that is throttled to almost nothing waits, can be paused and resumed, and
// goes on at once when the throttle is lifted; another one is refused meanwhile.
func TestPauseResumeThrottle(t *testing.T) {
	virtual(t, func(t *testing.T) {
		all := cluster(t, 4, plain)
		if seen := order(t, all[1], api.JobAction{Action: "throttle", Throttle: 1}); seen.Throttle != 1 {
			t.Fatalf("%+v", seen)
		}
		p, j := begin(t, all[0], "detach", idOf(t, all[3]))
		most, brings := int64(0), map[string]int64{}
		for _, f := range p.Flows {
			brings[f.From] += f.Bytes
			most = max(most, brings[f.From])
		}
		if p.EstimatedSeconds != float64(most) || p.Throttle != 1 || p.EstimateBasis != "throttle" || j.ExpectedSeconds != p.EstimatedSeconds || most == 0 {
			t.Errorf("at 1 byte in a second it takes %v s (%s), the job says %v", p.EstimatedSeconds, p.EstimateBasis, j.ExpectedSeconds)
		}
		if code, text := post(t, all[2], "/v1/jobs", api.JobRequest{Kind: "detach", Nodes: []string{idOf(t, all[2])}}, nil); code != 409 || !strings.Contains(text, fmt.Sprintf("job %d (detach) is running", j.ID)) {
			t.Errorf("another job: %d %s", code, text)
		}
		paused := order(t, all[2], api.JobAction{Action: "pause", JobID: j.ID}).Running
		if paused == nil || paused.State != api.JobPaused || !slices.Contains(paused.WaitReasons, "'unkai job resume': the job is paused") {
			t.Fatalf("%+v", paused)
		}
		if code, text := post(t, all[2], "/v1/job", api.JobAction{Action: "pause", JobID: j.ID + 1}, nil); code != 409 {
			t.Error(code, text)
		}
		throttle(t, all[0], 0)
		if now := jobs(t, all[0]).Running; now == nil || now.State != api.JobPaused {
			t.Errorf("%+v", now)
		}
		order(t, all[1], api.JobAction{Action: "resume"})
		if done := ended(t, all[0], j.ID); done.State != api.JobDone {
			t.Errorf("%+v", done)
		}
		for _, n := range all[:3] {
			dial(t, n).check(300)
		}
		if code, text := post(t, all[1], "/v1/job", api.JobAction{Action: "resume"}, nil); code != 409 || !strings.Contains(text, "no job is running") {
			t.Error(code, text)
		}
	})
}

func TestCancel(t *testing.T) {
	virtual(t, func(t *testing.T) {
		all := cluster(t, 3, plain)
		asks(t, all...)
		throttle(t, all[0], 200)
		extra := built(t, manual, all[0].PeerAddr())
		_, j := begin(t, all[0], "attach", extra.PeerAddr())
		awaited(t, all[0], j.ID, func(j api.Job) bool { return j.Migrated.Buckets > 0 })
		order(t, extra, api.JobAction{Action: "cancel"})
		done := ended(t, all[1], j.ID)
		if done.State != api.JobCancelled || done.Migrated.Buckets == 0 || done.Migrated.Buckets >= done.Planned.Buckets {
			t.Errorf("%+v", done)
		}
		all = append(all, extra)
		for _, n := range all {
			dial(t, n).check(300)
		}
		throttle(t, all[0], 0)
		_, j = begin(t, all[2], "rebalance")
		if done := ended(t, all[0], j.ID); done.State != api.JobDone || done.Migrated.Buckets == 0 {
			t.Errorf("%+v", done)
		}
		for _, m := range settled(t, 4, all...).Nodes {
			if m.Replicas != 48 {
				t.Errorf("%+v", m)
			}
		}
		for _, n := range all {
			dial(t, n).check(300)
		}
	})
}

// Who asks for what the running job does, or for what is so already, is told that, and
// gets that job; who asks for something else is told that a job is running.
func TestWhatIsSoAlready(t *testing.T) {
	virtual(t, func(t *testing.T) {
		all := cluster(t, 3, plain)
		extra := built(t, manual, all[0].PeerAddr())
		for len(nodes(t, all[0]).Nodes) < 4 {
			time.Sleep(20 * time.Millisecond)
		}
		ask := func(kind string, n *node.Node) (code int, p api.Plan, j api.Job) {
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
		settles := func(kind string, state string) {
			t.Helper()
			throttle(t, all[0], 60)
			_, first := begin(t, all[0], kind, extra.ID().String())
			code, p, j := ask(kind, extra)
			if code != http.StatusOK || j.ID != first.ID || !strings.Contains(p.NoOpReason, fmt.Sprintf("already %s by job %d", state, first.ID)) || p.Moves.Buckets != 0 {
				t.Errorf("%s: %d, job %d of %d: %q", kind, code, j.ID, first.ID, p.NoOpReason)
			}
			if code, _, _ := ask("detach", all[2]); code != http.StatusConflict {
				t.Errorf("another change while it runs: %d", code)
			}
			throttle(t, all[0], 0)
			if done := ended(t, all[0], first.ID); done.State != api.JobDone {
				t.Errorf("%+v", done)
			}
		}
		settles("attach", "being attached")
		settled(t, 4, append(slices.Clone(all), extra)...)
		if code, p, j := ask("attach", extra); code != http.StatusOK || j.ID != 0 || j.State != api.JobDone || !strings.Contains(p.NoOpReason, "already attached; nothing") {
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
			before := jobs(t, all[0])
			code, text := post(t, all[1], "/v1/plan", w, &p)
			if begun, also := post(t, all[1], "/v1/jobs", w, &j); begun != http.StatusOK || code != http.StatusOK || !strings.Contains(p.NoOpReason, want) || j.ID != 0 || j.State != api.JobDone {
				t.Errorf("%s: %d %q, %d %q", want, code, text, begun, also)
			}
			if now := jobs(t, all[0]); len(now.Ended) != len(before.Ended) || now.Running != nil {
				t.Errorf("%s: a job was begun: %+v", want, now)
			}
		}
		settles("detach", "being detached")
	})
}

// Of two who ask at once one gets a job; the other is told which.
func TestTwoJobsAtOnce(t *testing.T) {
	virtual(t, func(t *testing.T) {
		all := cluster(t, 4, plain)
		throttle(t, all[0], 60)
		codes := make([]int, 2)
		texts := make([]string, 2)
		begun := make([]api.Job, 2)
		var both sync.WaitGroup
		for i := range codes {
			both.Go(func() {
				codes[i], texts[i] = post(t, all[i], "/v1/jobs", api.JobRequest{Kind: "weigh", Nodes: []string{all[i].PeerAddr()}, Weight: 2}, &begun[i])
			})
		}
		both.Wait()
		if codes[0]+codes[1] != 200+409 {
			t.Fatal(codes, texts)
		}
		throttle(t, all[3], 0)
		if done := ended(t, all[2], max(begun[0].ID, begun[1].ID)); done.Kind != "weigh" || done.State != api.JobDone {
			t.Errorf("%+v", done)
		}
		for _, n := range all {
			dial(t, n).check(300)
		}
	})
}

// The steward dies in the middle of a job, with a manager's vote: another one
// goes on.
func TestTheStewardDiesDuringAJob(t *testing.T) {
	virtual(t, func(t *testing.T) {
		all := cluster(t, 4, func(c *node.Config) { c.Store = node.StoreDisk })
		var first string
		for _, m := range nodes(t, all[0]).Nodes {
			if m.Manager && first == "" {
				first = m.ID
			}
		}
		var rest []*node.Node
		var steward *node.Node
		for _, n := range all {
			if idOf(t, n) == first {
				steward = n
			} else {
				rest = append(rest, n)
			}
		}
		throttle(t, rest[0], 200)
		extra := built(t, manual, rest[0].PeerAddr())
		_, j := begin(t, rest[0], "attach", extra.PeerAddr())
		awaited(t, rest[0], j.ID, func(j api.Job) bool { return j.Migrated.Buckets > 0 })
		stop(t, steward)
		throttle(t, rest[1], 0)
		if done := ended(t, rest[1], j.ID); done.State != api.JobDone || done.Migrated.Replicas != done.Planned.Replicas ||
			done.Migrated.Bytes < done.Planned.Bytes*2/3 || done.Migrated.Bytes > done.Planned.Bytes*3/2 {
			t.Errorf("%+v", done)
		}
		for _, n := range append(rest, extra) {
			dial(t, n).check(300)
		}
	})
}

// A dead node is replaced by itself, if that was asked for.
func TestAutoReplace(t *testing.T) {
	virtual(t, func(t *testing.T) {
		all := cluster(t, 5, plain)
		stop(t, all[4])
		// Not before: while the machine stands still one that lives may be silent for a second.
		order(t, all[0], api.JobAction{Action: "auto-replace", AutoReplaceSeconds: new(1.0)})
		until := time.Now().Add(patience)
		for len(nodes(t, all[0]).Nodes) != 4 {
			if time.Now().After(until) {
				t.Fatalf("%+v", nodes(t, all[0]))
			}
			time.Sleep(50 * time.Millisecond)
		}
		settled(t, 4, all[:4]...)
		last := jobs(t, all[1]).Ended
		if j := last[len(last)-1]; j.Kind != "detach" || !j.Auto || j.State != api.JobDone {
			t.Errorf("%+v", j)
		}
		dial(t, all[0]).check(300)
	})
}

// Of two dead nodes none is replaced by itself; nor is one without which there
// would be too few for N replicas. The log says so.
func TestAutoReplaceRefuses(t *testing.T) {
	virtual(t, func(t *testing.T) {
		for _, test := range []struct {
			nodes, dead int
			says        string
		}{{5, 2, "an operator must handle multiple failures"}, {3, 1, "too few for 3 replicas"}} {
			var log buffer
			all := cluster(t, test.nodes, func(c *node.Config) { c.Log = slog.New(slog.NewTextHandler(&log, nil)) })
			for _, n := range all[test.nodes-test.dead:] {
				stop(t, n)
			}
			order(t, all[0], api.JobAction{Action: "auto-replace", AutoReplaceSeconds: new(1.0)})
			until := time.Now().Add(patience)
			for !strings.Contains(log.String(), test.says) {
				if time.Now().After(until) {
					t.Fatalf("the log does not say %q", test.says)
				}
				time.Sleep(50 * time.Millisecond)
			}
			time.Sleep(time.Second) // and it stays so
			if seen := nodes(t, all[0]); len(seen.Nodes) != test.nodes || seen.Job != nil {
				t.Errorf("%+v", seen)
			}
		}
	})
}

// buffer can be read while somebody writes.
type buffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}
