package render

import (
	"strings"
	"testing"
	"unicode/utf8"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/health/verdict"
)

func TestBytes(t *testing.T) {
	for n, want := range map[int64]string{0: "0 B", 1023: "1023 B", 1024: "1.0 KiB", 1 << 20: "1.0 MiB", 5 << 29: "2.5 GiB", 1<<63 - 1: "8.0 EiB"} {
		if got := humanize.Bytes(n); got != want {
			t.Errorf("%d: %s, want %s", n, got, want)
		}
	}
}

func TestWrap(t *testing.T) {
	const id = "0123456789abcdef"
	for _, test := range []struct{ text, want string }{
		{"short", "short"},
		{strings.Repeat("é", 80), strings.Repeat("é", 80)},
		{strings.Repeat("a", 90), strings.Repeat("a", 90)},
		{strings.Repeat("a", 79) + " b c", strings.Repeat("a", 79) + "\n    b c"},
		{strings.Repeat("a", 78) + " b c", strings.Repeat("a", 78) + " b\n    c"},
		{"  a   " + strings.Repeat("b", 74) + " c\nd", "  a   " + strings.Repeat("b", 74) + "\n    c\nd"},
		{strings.Repeat("a ", 30) + "say 'unkai replace " + id + " " + id + "', and wait", strings.Repeat("a ", 30) + "say\n    'unkai replace " + id + " " + id + "', and wait"},
		{strings.Repeat("a ", 38) + "the node's own 'x' and more", strings.Repeat("a ", 38) + "the\n    node's own 'x' and more"},
	} {
		if got := Wrap(test.text, "    "); got != test.want {
			t.Errorf("%q becomes\n%q, want\n%q", test.text, got, test.want)
		}
	}
	for line := range strings.SplitSeq(Wrap(strings.Repeat("some words ", 100), "  "), "\n") {
		if n := utf8.RuneCountInString(line); n > Columns {
			t.Errorf("%d columns: %q", n, line)
		}
	}
}

// A healthy cluster takes one line. Otherwise the first line names the failed nodes by address.
func TestHeadline(t *testing.T) {
	a, b, c := strings.Repeat("a", 16), strings.Repeat("b", 16), strings.Repeat("c", 16)
	names := NewNames([]string{a, b, c}, []string{"10.0.0.1:11011", "10.0.0.2:11011", "10.0.0.3:11011"})
	one, none := api.Tolerance{Nodes: 1}, api.Tolerance{}
	for _, test := range []struct {
		s    api.FaultTolerance
		want string
	}{
		{api.FaultTolerance{Nodes: 3, Writes: one, Reads: one}, "healthy: 3 nodes, tolerates 1 node failure"},
		{api.FaultTolerance{Nodes: 1, Writes: none, Reads: one}, "healthy: 1 node, tolerates 0 node failures"},
		{api.FaultTolerance{Nodes: 3, Unreachable: []string{b}}, "DEGRADED: 1 of 3 nodes is down (10.0.0.2:11011)\nall keys are available; tolerates 0 node failures"},
		{api.FaultTolerance{Nodes: 3, Unreachable: []string{a, b}, Writes: api.Tolerance{Nodes: -1}, Unavailable: 5, Buckets: 64}, "UNAVAILABLE: 2 of 3 nodes are down (10.0.0.1:11011, 10.0.0.2:11011), so 5 of 64 buckets are unavailable"},
		{api.FaultTolerance{Nodes: 9, Unreachable: []string{"1", "2", "3", "4", "5"}, Full: []string{c}, HasEventual: true, Writes: one, Reads: one},
			"DEGRADED: 5 of 9 nodes are down (1, 2, 3 and 2 more)\nall strong keys are available; tolerates 1 node failure"},
		{api.FaultTolerance{Nodes: 3, Writes: one, Reads: one, Namespaces: []api.NamespaceTolerance{{Nodes: 2}, {Nodes: 0}}}, "healthy: 3 nodes, tolerates 0 node failures"},
		{api.FaultTolerance{Nodes: 3, Unreachable: []string{b}, Namespaces: []api.NamespaceTolerance{{Nodes: -1}}}, "UNAVAILABLE: 1 of 3 nodes is down (10.0.0.2:11011), so some keys are unavailable"},
		{api.FaultTolerance{Nodes: 3, Buckets: 64, UnderReplicated: &api.UnderReplication{Buckets: 7}, Writes: one, Reads: one}, "DEGRADED: some buckets have lost a replica\nall keys are available; tolerates 1 node failure"},
	} {
		v := verdict.New(verdict.Input{Tolerance: &test.s, Findings: verdict.ListFaults(&test.s)})
		if got := Headline(&v, names); got != test.want {
			t.Errorf("%q, want %q", got, test.want)
		}
	}
}

// Addresses replace node IDs in any text, unless two nodes share an address.
func TestNames(t *testing.T) {
	a, b, c, d := strings.Repeat("a", 16), strings.Repeat("b", 16), strings.Repeat("c", 16), strings.Repeat("d", 16)
	n := NewNames([]string{a, b, c, d, a}, []string{"h1:1", "h2:1", "h2:1", "", "h1:1"})
	text := "node " + a + " (h1:1), " + b + " and " + c + "; " + d + " not " + a + "0"
	if got, want := n.ReplaceIDs(text), "node h1:1, "+b+" and "+c+"; "+d+" not "+a+"0"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
	if n.Lookup(a) != "h1:1" || n.Lookup(b) != b || n.Lookup(d) != d || Names(nil).Lookup(a) != a || Names(nil).ReplaceIDs(text) != text {
		t.Error(n)
	}
}

// Unprintable characters are quoted, so they cannot break a table.
func TestTablesQuote(t *testing.T) {
	n := newNodeList(api.Node{ID: "01", Zone: "a\nb"}, api.Node{ID: "02", Zone: "Köln 1"},
		api.Node{ID: "03", Zone: "\xff"})
	got := VerboseNodeList(n)
	if strings.Count(got, "\n") != 6 || !strings.Contains(got, `"a\nb"  `) || !strings.Contains(got, " Köln 1  ") || !strings.Contains(got, `"\xff"  `) {
		t.Errorf("%s", got)
	}
	verbose := StatusOptions{Verbose: true}
	if got := Status(&api.Status{Zone: "a\nb"}, nil, verbose); !strings.Contains(got, `"a\nb"`+"\n") {
		t.Errorf("%s", got)
	}
}

// The storage engine and sync mode are shown only if they differ between nodes.
func TestMixedStoresAreShown(t *testing.T) {
	n := newNodeList(
		api.Node{ID: "01", Alive: true, Manager: true, Store: "disk", Sync: "always"},
		api.Node{ID: "02"},
		api.Node{ID: "03", Alive: true, Store: "disk", Sync: "always"},
	)
	if got := VerboseNodeList(n); strings.Contains(got, "disk") {
		t.Errorf("%s", got)
	}
	n.Nodes[2].Sync = "off"
	if got := VerboseNodeList(n); !strings.Contains(got, "manager; disk, sync always\n") || !strings.Contains(got, "  disk, sync off\n") {
		t.Errorf("%s", got)
	}
	n.Nodes[2].Store, n.Nodes[2].Sync = "memory", ""
	if got := VerboseNodeList(n); !strings.Contains(got, "  memory\n") {
		t.Errorf("%s", got)
	}
}

// A job that copies no data reports its progress in buckets.
func TestProgressWithoutNewReplicas(t *testing.T) {
	j := &api.Job{Progress: 0.25, Planned: api.MigrationSize{Buckets: 64}, Migrated: api.MigrationSize{Buckets: 16}}
	if got := JobProgress(j); !strings.HasSuffix(got, " 25 %  16 of 64 buckets reduced to fewer replicas") {
		t.Error(got)
	}
	if got := formatPlanned(j); got != "64 buckets, no new replica" {
		t.Error(got)
	}
	if got := formatMigrationSize(api.MigrationSize{}); got != "0 replicas, 0 B" {
		t.Error(got)
	}
}

func newNodeList(nodes ...api.Node) *api.NodeList {
	tolerance := &api.FaultTolerance{Nodes: len(nodes)}
	return &api.NodeList{Nodes: nodes, FaultTolerance: tolerance,
		Verdict: verdict.New(verdict.Input{Tolerance: tolerance})}
}
