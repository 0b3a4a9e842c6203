package cli

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/gdamore/tcell/v3"
	"github.com/gdamore/tcell/v3/vt"

	"unkai/internal/api"
)

// looks are two at a cluster of so many nodes, ten seconds apart, the second node of which is
// dead, if there is one.
func looks(nodes int) (before, now *look) {
	id := func(i int) string { return fmt.Sprintf("%016x", 0xa000+i) }
	before = &look{at: time.Unix(1700000000, 0), each: map[string]*api.Status{}}
	now = &look{at: before.at.Add(10 * time.Second), each: map[string]*api.Status{}}
	now.nodes.FaultTolerance = &api.FaultTolerance{Nodes: nodes, Buckets: 1024}
	zones := []string{"rack-1", "東京", "a\x1b[31m", "a zone with a long name"}
	for i := range nodes {
		m := api.Node{
			ID: id(i), Peer: fmt.Sprintf("10.0.%d.%d:11011", i/100, i%100+1), Zone: zones[i%len(zones)], State: "attached", Alive: i != 1,
			Present: 1024 * min(nodes, 3) / nodes, Used: int64(i % 100), Limit: 100, Items: 1000, Connections: int64(i),
			Link: &api.Link{Up: true, RoundTrip: 0.0012 + float64(i)/1e5},
		}
		now.nodes.Nodes = append(now.nodes.Nodes, m)
		if i == 1 || i == 2 && nodes > 3 { // dead; not to be reached
			continue
		}
		before.each[m.ID] = &api.Status{Uptime: 5, Clients: &api.ClientsStatus{Counts: map[string]int64{"cmd_get": 100, "cmd_set": 10}}}
		slow := &api.Latencies{Reads: api.NewLatency(9, time.Duration(i)*time.Millisecond), Writes: api.NewLatency(i, 14*time.Millisecond)}
		now.each[m.ID] = &api.Status{Latencies: slow, Ready: true, State: "serving", Uptime: 15, Clients: &api.ClientsStatus{
			Failures: int64(i), Counts: map[string]int64{"cmd_get": 100 + int64(i+1)*12345, "cmd_set": 10 + int64(i+1)*15, "delete_hits": 5},
		}}
	}
	now.hot = &api.HotKeys{Keys: []api.HotKey{
		{Key: "key:17", Rate: 123456, Replicas: []string{id(0), id(1), id(2)}}, {Key: "a\x1b[31m", Rate: 38, Replicas: []string{id(1)}},
		{Key: strings.Repeat("鍵", 80), Rate: 8.5, Replicas: []string{id(0)}}, {Hidden: true, Rate: 1, Replicas: []string{id(2)}},
	}}
	now.hour = &api.History{SampleSeconds: 10}
	for i := range min(nodes, 3) {
		h := api.NodeHistory{Node: id(i), Failures: []int64{3}}
		for t := range int64(100 * (i + 2)) {
			h.Reads, h.Writes, h.ReadP99, h.WriteP99 = append(h.Reads, t), append(h.Writes, 0), append(h.ReadP99, 1000+t%200), append(h.WriteP99, 0)
		}
		now.hour.Nodes = append(now.hour.Nodes, h)
	}
	if nodes > 1 {
		now.nodes.FaultTolerance.Unreachable = []string{id(1)}
		now.jobs.Running = &api.Job{
			ID: 4, Kind: "replace", Nodes: []string{id(1), id(2)}, Peers: []string{"10.0.0.2:11011", "10.0.0.3:11011"}, State: api.JobRunning,
			Progress: 0.28, Planned: api.MigrationSize{Replicas: 736}, Migrated: api.MigrationSize{Replicas: 206, Bytes: 46 << 20}, SecondsLeft: 65,
		}
	}
	return before, now
}

// What is seen is that of testdata, and fits, whatever zones are called.
func TestTopPictures(t *testing.T) {
	for _, width := range []int{80, 120, 160} {
		var all strings.Builder
		for _, nodes := range []int{1, 3, 256} {
			before, now := looks(nodes)
			p := topPicture(before, now, view{sort: sortByState}, width, 24)
			fmt.Fprintf(&all, "== %s\n%s\n", several(nodes, "node"), strings.Join(p.lines, "\n"))
			if len(p.lines) != 24 || len(p.order) != nodes {
				t.Errorf("%d lines, %d nodes", len(p.lines), len(p.order))
			}
			for _, line := range p.lines {
				if wide(line) > width || strings.Contains(line, "\x1b") {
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
			t.Errorf("not that of %s (go test -update, and look at the difference):\n%s", file, &all)
		}
	}
}

// Whatever is pressed, at whatever size, there is a picture of that size, with the chosen node
// in it.
func TestTopKeys(t *testing.T) {
	before, now := looks(256)
	for _, size := range [][2]int{{80, 24}, {20, 5}, {1, 1}, {200, 300}} {
		v := view{sort: sortByState}
		for i, key := range strings.Fields("down down s s s up pagedown S enter down down pagedown up escape j down j ? pagedown enter up x escape down") {
			if key == "pagedown" {
				key = keyPageDown
			}
			p := topPicture(before, now, v, size[0], size[1])
			v.down = p.down
			if len(p.lines) != size[1] {
				t.Fatalf("%v, key %d: %d lines", size, i, len(p.lines))
			}
			if v.page == pageNodes && v.chosen != "" && size[1] > 20 && !strings.HasPrefix(p.lines[p.chosen], namesOf(now.nodes.Nodes).of(v.chosen)) {
				t.Errorf("%v, key %d: %q is not that of %s", size, i, p.lines[p.chosen], v.chosen)
			}
			quit := false
			if v, quit = v.press(key, p.order); quit {
				t.Errorf("%s ended it", key)
			}
		}
	}
	if _, quit := (view{}).press("q", nil); !quit {
		t.Error("q does not end it")
	}
	p := topPicture(before, now, view{sort: 3, silence: "no answer for 12s: cut off"}, 80, 24)
	if p.lines[0] != "no answer for 12s: cut off" || p.alarm != 3 || p.order[0] != "000000000000a0ff" {
		t.Errorf("%d %s %q", p.alarm, p.order[0], p.lines)
	}
	if text := strings.Join(topPicture(before, now, view{page: pageNode, chosen: now.nodes.Nodes[2].ID}, 80, 24).lines, "\n"); !strings.Contains(text, "is unreachable from here") {
		t.Error(text)
	}
}

// A node that was started again, or is new, has no rates yet; counts that were reset are no
// negative ones.
func TestRates(t *testing.T) {
	status := func(uptime float64, gets int64) *api.Status {
		return &api.Status{Uptime: uptime, Clients: &api.ClientsStatus{Counts: map[string]int64{"cmd_get": gets}}}
	}
	a := &look{at: time.Unix(10, 0), each: map[string]*api.Status{"same": status(5, 100), "restarted": status(5, 100), "reset": status(5, 100)}}
	b := &look{at: time.Unix(12, 0), each: map[string]*api.Status{"same": status(7, 150), "restarted": status(1, 150), "reset": status(7, 1), "new": status(7, 1)}}
	for id, want := range map[string]rates{"same": {known: true, reads: 25}, "restarted": {}, "reset": {known: true}, "new": {}, "gone": {}} {
		if got := ratesOf(a, b, id); got != want {
			t.Errorf("%s: %+v, want %+v", id, got, want)
		}
	}
	if got := ratesOf(a, a, "same"); got.known {
		t.Errorf("%+v from one look", got)
	}
}

// topNode answers as one node of three does whose others cannot be reached by HTTP.
func topNode(t *testing.T) *fakeNode {
	return fake(t, func(path, _ string, _ int) (int, string) {
		switch path {
		case "GET /v1/nodes":
			return http.StatusOK, nodesPage
		case "GET /v1/jobs":
			return http.StatusOK, jobsPage
		case "GET /v1/hot":
			return http.StatusOK, `{"keys":[{"key":"cart:7","operations_per_second":41,"replicas":["00000000000000aa"]}]}`
		case "GET /v1/status":
			return http.StatusOK, `{"ready":true,"state":"serving","node":"00000000000000aa","uptime_seconds":9,"clients":{"counts":{"cmd_get":7}}}`
		}
		return http.StatusNotFound, ""
	})
}

// Each node is asked where it can be reached from here, and each address once.
func TestTopDoors(t *testing.T) {
	all := []api.Node{
		{Alive: true, Peer: "10.0.0.1:11011", HTTP: "10.0.0.1:11080"},
		{Alive: true, Peer: "10.0.0.2:11011", HTTP: "0.0.0.0:11080"},
		{Alive: true, Peer: "kv-3:11011", HTTP: "[::]:11081"},
		{Alive: true, Peer: "10.0.0.4:11011", HTTP: "127.0.0.1:11080"},
		{Alive: true, Peer: "10.0.0.5:11011", HTTP: "off"},
		{Alive: false, Peer: "10.0.0.6:11011", HTTP: "10.0.0.6:11080"},
	}
	for asked, want := range map[string]string{
		"10.0.0.1:11080":  "10.0.0.1:11080 10.0.0.2:11080 kv-3:11081",
		"127.0.0.1:11080": "127.0.0.1:11080 10.0.0.1:11080 10.0.0.2:11080 kv-3:11081",
	} {
		if got := strings.Join(topDoors(asked, all), " "); got != want {
			t.Errorf("%s: %s, want %s", asked, got, want)
		}
	}
}

// Hot keys are shown with who holds them, and fit; what stands in them does nothing.
func TestTopHotKeys(t *testing.T) {
	before, now := looks(256)
	for _, width := range []int{80, 120} {
		p := topPicture(before, now, view{page: pageKeys}, width, 24)
		text := strings.Join(p.lines, "\n")
		has(t, "the picture", text, "key:17", " 123k  10.0.0.1:11011 10.0.0.2:11011 10.0.0.3:11011\n", `"a\x1b[31m"`, "鍵…", "(hidden")
		for _, line := range p.lines {
			if wide(line) > width || strings.Contains(line, "\x1b") {
				t.Errorf("%d columns: %q", width, line)
			}
		}
	}
	for text, hot := range map[string]*api.HotKeys{"an earlier release": nil, "no hot keys": {}, "no response from 10.0.0.5:11011": {Keys: now.hot.Keys, Unresponsive: []string{now.nodes.Nodes[4].ID}}} {
		now.hot = hot
		has(t, "the picture", strings.Join(topPicture(before, now, view{page: pageKeys}, 80, 24).lines, "\n"), text)
	}
}

// Without a terminal there is one picture, with rates.
func TestTopPrintsOnePicture(t *testing.T) {
	s := newStage()
	if code := s.run("top", "--http", topNode(t).at); code != 0 {
		t.Fatal(code, s.err.String())
	}
	has(t, "stdout", s.out.String(), "1 of 5 nodes is down: 10.0.0.2:11011\n", "detach 10.0.0.2:11011\n", "0 reads/s, 0 writes/s, 0 failed/s, from 1 of 5 nodes", "10.0.0.2:11011    ✕ down", "cart:7      41\n")
	s = newStage()
	if code := s.run("top", "--http", "off"); code != 2 {
		t.Errorf("exit code %d", code)
	}
}

// At a terminal it goes on until q is pressed, and obeys other keys.
func TestTopAtATerminal(t *testing.T) {
	term := vt.NewMockTerm(vt.MockOptSize{X: 80, Y: 24})
	screen, err := tcell.NewTerminfoScreenFromTty(term)
	if err != nil {
		t.Fatal(err)
	}
	if err := screen.Init(); err != nil {
		t.Fatal(err)
	}
	defer screen.Fini()
	before, now := looks(3)
	now.at = before.at
	ended := make(chan error, 1)
	o := &outside{}
	go func() { ended <- o.watchTop(t.Context(), screen, topNode(t).at, now) }()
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
	has(t, "the terminal", shown, "1 of 3 nodes is down: 10.0.0.2:11011", "READS/S   client reads", "q quit")
}
