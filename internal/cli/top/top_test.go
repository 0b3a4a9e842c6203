package top

import (
	"context"
	"flag"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/gdamore/tcell/v3"
	"github.com/gdamore/tcell/v3/vt"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/cli/render"
	"unkai/internal/connect/adminclient"
	"unkai/internal/health/verdict"
)

var update = flag.Bool("update", false, "rewrite the files in testdata")

// checkContains checks that text contains each of want, ignoring differences in white space.
func checkContains(t *testing.T, what, text string, want ...string) {
	t.Helper()
	words := func(s string) string { return " " + strings.Join(strings.Fields(s), " ") + " " }
	for _, w := range want {
		if !strings.Contains(words(text), strings.TrimSpace(words(w))) {
			t.Errorf("%s does not contain %q:\n%s", what, w, text)
		}
	}
}

// makeSamples returns two samples of a cluster, ten seconds apart. The second node, if any, is
// dead.
func makeSamples(nodes int) (prev, cur *Sample) {
	id := func(i int) string { return fmt.Sprintf("%016x", 0xa000+i) }
	prev = &Sample{at: time.Unix(1700000000, 0), statuses: map[string]*api.Status{}}
	cur = &Sample{at: prev.at.Add(10 * time.Second), statuses: map[string]*api.Status{}}
	cur.nodes.FaultTolerance = &api.FaultTolerance{Nodes: nodes, Buckets: 1024}
	zones := []string{"rack-1", "東京", "a\x1b[31m", "a zone with a long name"}
	for i := range nodes {
		m := api.Node{
			ID: id(i), Peer: fmt.Sprintf("10.0.%d.%d:11011", i/100, i%100+1), Zone: zones[i%len(zones)], State: "attached", Alive: i != 1,
			Present: 1024 * min(nodes, 3) / nodes, Used: int64(i % 100), Limit: 100, Items: 1000, Connections: int64(i),
			Link: &api.Link{Up: true, RoundTrip: 0.0012 + float64(i)/1e5},
		}
		cur.nodes.Nodes = append(cur.nodes.Nodes, m)
		if i == 1 || i == 2 && nodes > 3 { // Node 1 is dead, and node 2 is unreachable over HTTP
			continue
		}
		prev.statuses[m.ID] = &api.Status{Uptime: 5, Clients: &api.ClientsStatus{Counts: map[string]int64{"cmd_get": 100, "cmd_set": 10}}}
		slow := &api.Latencies{Reads: api.NewLatency(9, time.Duration(i)*time.Millisecond), Writes: api.NewLatency(i, 14*time.Millisecond)}
		cur.statuses[m.ID] = &api.Status{Latencies: slow, Ready: true, State: "serving", Uptime: 15, Clients: &api.ClientsStatus{
			Failures: int64(i), Counts: map[string]int64{"cmd_get": 100 + int64(i+1)*12345, "cmd_set": 10 + int64(i+1)*15, "delete_hits": 5},
		}}
	}
	cur.hot = &api.HotKeys{Keys: []api.HotKey{
		{Key: "key:17", Rate: 123456, ConflictRate: 820, Replicas: []string{id(0), id(1), id(2)}}, {Key: "a\x1b[31m", Rate: 38, Replicas: []string{id(1)}},
		{Key: strings.Repeat("鍵", 80), Rate: 8.5, Replicas: []string{id(0)}}, {Hidden: true, Rate: 1, Replicas: []string{id(2)}},
	}}
	cur.history = &api.History{SampleSeconds: 10}
	for i := range min(nodes, 3) {
		h := api.NodeHistory{Node: id(i), Failures: []int64{3}}
		for t := range int64(100 * (i + 2)) {
			h.Reads, h.Writes, h.ReadP99, h.WriteP99 = append(h.Reads, t), append(h.Writes, 0), append(h.ReadP99, 1000+t%200), append(h.WriteP99, 0)
		}
		cur.history.Nodes = append(cur.history.Nodes, h)
	}
	if nodes > 1 {
		cur.nodes.FaultTolerance.Unreachable = []string{id(1)}
		cur.jobs.Running = &api.Job{
			ID: 4, Kind: "replace", Nodes: []string{id(1), id(2)}, Peers: []string{"10.0.0.2:11011", "10.0.0.3:11011"}, State: api.JobRunning,
			Progress: 0.28, Planned: api.MigrationSize{Replicas: 736}, Migrated: api.MigrationSize{Replicas: 206, Bytes: 46 << 20}, SecondsLeft: 65,
		}
	}
	cur.nodes.Verdict = verdict.New(verdict.Input{Tolerance: cur.nodes.FaultTolerance,
		Findings: verdict.ListFaults(cur.nodes.FaultTolerance)})
	return prev, cur
}

// Frames match testdata and fit the terminal, whatever characters the zones contain.
func TestFramesMatchGoldenFiles(t *testing.T) {
	for _, width := range []int{80, 120, 160} {
		var all strings.Builder
		for _, nodes := range []int{1, 3, 256} {
			prev, cur := makeSamples(nodes)
			p := buildFrame(prev, cur, view{sort: sortByState}, width, 24)
			fmt.Fprintf(&all, "== %s\n%s\n", humanize.Plural(nodes, "node"), strings.Join(p.lines, "\n"))
			if len(p.lines) != 24 || len(p.order) != nodes {
				t.Errorf("%d lines, %d nodes", len(p.lines), len(p.order))
			}
			for _, line := range p.lines {
				if render.Width(line) > width || strings.Contains(line, "\x1b") {
					t.Errorf("%d nodes, %d columns: %q", nodes, width, line)
				}
			}
		}
		file := fmt.Sprintf("testdata/top-%d.txt", width)
		if *update {
			if err := os.WriteFile(file, []byte(all.String()), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		want, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if all.String() != string(want) {
			t.Errorf("frames differ from %s (run go test -update and review the diff):\n%s", file, &all)
		}
	}
}

// After any key, the frame has the terminal's height and shows the selected node.
func TestTopKeys(t *testing.T) {
	prev, cur := makeSamples(256)
	for _, size := range [][2]int{{80, 24}, {20, 5}, {1, 1}, {200, 300}} {
		v := view{sort: sortByState}
		const keys = "Down Down s s s Up PgDn S Enter Down Down PgDn Up Esc j Down j ? PgDn Enter Up x Esc Down"
		for i, key := range strings.Fields(keys) {
			p := buildFrame(prev, cur, v, size[0], size[1])
			v.scroll = p.scroll
			if len(p.lines) != size[1] {
				t.Fatalf("%v, key %d: %d lines", size, i, len(p.lines))
			}
			if v.page == pageNodes && v.selected != "" && size[1] > 20 && !strings.HasPrefix(p.lines[p.selectedLine], render.NamesOf(cur.nodes.Nodes).Lookup(v.selected)) {
				t.Errorf("%v, key %d: line %q is not the row of %s", size, i, p.lines[p.selectedLine], v.selected)
			}
			quit := false
			if v, quit = v.handleKey(key, p.order); quit {
				t.Errorf("key %s quit the view", key)
			}
		}
	}
	if _, quit := (view{}).handleKey("q", nil); !quit {
		t.Error("q did not quit the view")
	}
	p := buildFrame(prev, cur, view{sort: 3, pollError: "no answer for 12s: cut off"}, 80, 24)
	if p.lines[0] != "no answer for 12s: cut off" || p.alarmLines != 3 || p.order[0] != "000000000000a0ff" {
		t.Errorf("%d %s %q", p.alarmLines, p.order[0], p.lines)
	}
	if text := strings.Join(buildFrame(prev, cur, view{page: pageNode, selected: cur.nodes.Nodes[2].ID}, 80, 24).lines, "\n"); !strings.Contains(text, "is unreachable from here") {
		t.Error(text)
	}
}

func TestSpecialKeysHaveTheNamesOfTcell(t *testing.T) {
	for key, want := range map[tcell.Key]string{
		tcell.KeyUp: keyUp, tcell.KeyDown: keyDown, tcell.KeyPgUp: keyPageUp, tcell.KeyPgDn: keyPageDown,
		tcell.KeyEnter: keyEnter, tcell.KeyEscape: keyEscape, tcell.KeyCtrlC: keyCtrlC,
	} {
		if got := keyName(tcell.NewEventKey(key, "", tcell.ModNone)); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestNodePageHasTitleNotesAndDetails(t *testing.T) {
	node := api.Node{ID: "a", Peer: "db1:11011", Alive: true, Problem: "a note"}
	cur := &Sample{statuses: map[string]*api.Status{"a": {Ready: true, State: "serving"}}}
	cur.nodes.Nodes = []api.Node{node}
	text := formatNodeDetails(cur, "a", render.NamesOf(cur.nodes.Nodes))
	if !strings.HasPrefix(text, "db1:11011, node a: ! problem\na note\n") || strings.Count(text, "\nstate ") != 1 {
		t.Error(text)
	}
}

// A new or restarted node has no rates. A counter reset does not give negative rates.
func TestRates(t *testing.T) {
	status := func(uptime float64, gets int64) *api.Status {
		return &api.Status{Uptime: uptime, Clients: &api.ClientsStatus{Counts: map[string]int64{"cmd_get": gets}}}
	}
	a := &Sample{at: time.Unix(10, 0), statuses: map[string]*api.Status{"same": status(5, 100), "restarted": status(5, 100), "reset": status(5, 100)}}
	b := &Sample{at: time.Unix(12, 0), statuses: map[string]*api.Status{"same": status(7, 150), "restarted": status(1, 150), "reset": status(7, 1), "new": status(7, 1)}}
	for id, want := range map[string]rates{"same": {known: true, reads: 25}, "restarted": {}, "reset": {known: true}, "new": {}, "gone": {}} {
		if got := ratesOf(a, b, id); got != want {
			t.Errorf("%s: %+v, want %+v", id, got, want)
		}
	}
	if got := ratesOf(a, a, "same"); got.known {
		t.Errorf("got %+v from a single sample", got)
	}
}

// Hot keys are shown with their replicas, truncated and escaped.
func TestTopHotKeys(t *testing.T) {
	prev, cur := makeSamples(256)
	cur.hot.Keys = append(cur.hot.Keys, api.HotKey{Key: "b\ufffd", KeyBase64: []byte("b\xfe")})
	for _, width := range []int{80, 120} {
		p := buildFrame(prev, cur, view{page: pageKeys}, width, 24)
		text := strings.Join(p.lines, "\n")
		checkContains(t, "the frame", text, "key:17", " 123k          820  10.0.0.1:11011 10.0.0.2:11011 10.0.0",
			`"a\x1b[31m"`, "鍵…", "(hidden", `"b\xfe"`)
		for _, line := range p.lines {
			if render.Width(line) > width || strings.Contains(line, "\x1b") {
				t.Errorf("%d columns: %q", width, line)
			}
		}
	}
	cur.hotErr = context.DeadlineExceeded
	for text, hot := range map[string]*api.HotKeys{"unknown: context deadline exceeded": nil, "no hot keys": {}, "no response from 10.0.0.5:11011": {Keys: cur.hot.Keys, Unresponsive: []string{cur.nodes.Nodes[4].ID}}} {
		cur.hot = hot
		checkContains(t, "the frame", strings.Join(buildFrame(prev, cur, view{page: pageKeys}, 80, 24).lines, "\n"), text)
	}
}

func TestScreenHandlesKeysUntilQuit(t *testing.T) {
	term := vt.NewMockTerm(vt.MockOptSize{X: 80, Y: 24})
	screen, err := tcell.NewTerminfoScreenFromTty(term)
	if err != nil {
		t.Fatal(err)
	}
	if err := screen.Init(); err != nil {
		t.Fatal(err)
	}
	defer screen.Fini()
	prev, cur := makeSamples(3)
	cur.at = prev.at
	ended := make(chan error, 1)
	stalled := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
	defer stalled.Close()
	for i := range cur.nodes.Nodes {
		cur.nodes.Nodes[i].HTTP = "off" // Poll only the stalled server
	}
	client := adminclient.Client{Address: stalled.Listener.Addr().String()}
	go func() { ended <- runScreen(t.Context(), screen, client, cur) }()
	for _, key := range []string{"\r", "j", "?", "q"} {
		term.SendRaw([]byte(key))
	}
	if err := <-ended; err != nil {
		t.Error(err)
	}
	shown := ""
	for y := range 24 {
		for x := range 80 {
			shown += term.GetCell(vt.Coord{X: vt.Col(x), Y: vt.Row(y)}).C
		}
		shown += "\n"
	}
	checkContains(t, "the terminal", shown, "1 of 3 nodes is down (10.0.0.2:11011)", "READS/S   client reads", "q quit")
}
