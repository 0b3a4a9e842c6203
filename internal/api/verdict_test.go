package api

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestVerdict(t *testing.T) {
	one := Tolerance{Nodes: 1}
	ft := &FaultTolerance{Nodes: 3, Writes: one, Reads: one}
	flag := RequestsFailing.About(NodeProcess("a"), failingFact)
	for _, c := range []struct {
		name     string
		findings []Finding
		summary  string
		facts    string
	}{
		{"none", nil, "healthy: 3 nodes, tolerates 1 node failure", ""},
		{"a warning", []Finding{certificateExpiring.About(NodeProcess("a"), "soon")}, "healthy: 3 nodes, tolerates 1 node failure", "soon"},
		{
			"details replace a flag",
			[]Finding{flag, RequestsFailing.About(NodeProcess("a"), "writes"), RequestsFailing.About(NodeProcess("a"), "reads")},
			"1 of 3 nodes is failing requests: a|all keys have a quorum; tolerates 1 node failure", "writes; reads",
		},
		{
			"the most severe comes first",
			[]Finding{nodeDown.About(NodeProcess("b"), "down"), CertificateUnusable.About(GatewayProcess("h", "l"), "expired")},
			"1 gateway is at risk: h (l)|1 of 3 nodes is down: b|all keys have a quorum; tolerates 1 node failure", "expired|down",
		},
		{
			"an unknown severity is a problem",
			[]Finding{{Code: "later", Severity: "fatal", Process: NodeProcess("c"), Fact: "new"}},
			"1 of 3 nodes is degraded: c|all keys are available; tolerates 1 node failure", "new",
		},
	} {
		v := NewVerdict(ft, c.findings)
		var facts []string
		for _, f := range v.Findings {
			facts = append(facts, f.Fact)
		}
		isHealthy := strings.HasPrefix(c.summary, "healthy")
		if strings.Join(v.Summary, "|") != c.summary || strings.Join(facts, "|") != c.facts || v.Healthy != isHealthy || v.Findings == nil {
			t.Errorf("%s: got %+v", c.name, v)
		}
	}
}

func TestFindingsDoNotGrowWithTheCluster(t *testing.T) {
	var findings []Finding
	for i := range 1000 {
		findings = append(findings, RequestsFailing.About(GatewayProcess(fmt.Sprint("app", i), "l"), "writes"))
	}
	v := NewVerdict(&FaultTolerance{Nodes: 256}, findings)
	if len(v.Findings) != maxFindingsPerCode+1 || !strings.HasSuffix(v.Findings[maxFindingsPerCode].Fact, ": 992") {
		t.Errorf("got %+v", v.Findings)
	}
	if !strings.HasPrefix(v.Summary[0], "1000 gateways are failing requests: ") || len(v.Summary[0]) > 100 {
		t.Errorf("got %q", v.Summary)
	}
}

// Stalled nodes fail writes, but serve reads.
func TestStalledNodesLeaveKeysReadable(t *testing.T) {
	top := newFiveNodeTopology(t)
	ft := NewFaultTolerance(top, allExcept(top.NodeIDs()...), noneIsFull, nil)
	ft.CountAsReadable(NewFaultTolerance(top, allExcept(), noneIsFull, nil))
	for _, id := range ft.Unreachable {
		ft.Slow = append(ft.Slow, SlowNode{Node: id, Cause: "disk", Stalled: true})
	}
	v := NewVerdict(ft, ft.ListFindings())
	text := fmt.Sprint(v, ft.Describe())
	if !slices.Contains(v.Summary, "64 of 64 buckets can be read, but not written") || strings.Contains(text, "cannot be read") {
		t.Error(text)
	}
}
