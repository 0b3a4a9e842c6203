package verdict

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/core/slowness"
	"unkai/internal/health/finding"
)

var app = api.GatewaySubject("app1", ":11211")

func aboutNode(kind *finding.Kind, id string) api.Finding {
	return kind.About(api.NodeSubject(id), "fact")
}

func brokenLink(from, to string) api.Finding {
	f := aboutNode(finding.LinkBroken, from)
	f.Peer = to
	return f
}

// threeNodes returns the fault tolerance of three nodes, of which some are unreachable.
func threeNodes(unreachable ...string) *api.FaultTolerance {
	tolerance := api.Tolerance{Nodes: 1 - len(unreachable)}
	ft := &api.FaultTolerance{Nodes: 3, Buckets: 64, Unreachable: unreachable}
	if tolerance.Nodes < 0 {
		tolerance.WithoutQuorum, ft.Unavailable = 64, 64
	}
	ft.Writes, ft.Reads, ft.Managers.Spare = tolerance, tolerance, tolerance.Nodes
	return ft
}

func judge(ft *api.FaultTolerance, findings ...api.Finding) api.Verdict {
	advice := (&Situation{FaultTolerance: ft}).ChooseNextStep()
	return New(Input{Tolerance: ft, Findings: append(ListFaults(ft), findings...), Advice: advice})
}

func TestHeadlineNamesTheRootCause(t *testing.T) {
	failing := finding.RequestsFailing.About(app, "writes fail")
	stalled := threeNodes("b", "c")
	addStalledNode(stalled, "c")
	full := threeNodes()
	full.Full, full.GrowingWrites = []string{"a", "b"}, &api.Tolerance{Nodes: -1, WithoutQuorum: 64}
	for _, c := range []struct {
		ft             *api.FaultTolerance
		findings       []api.Finding
		headline, step string
		consequences   int
	}{
		{threeNodes(), nil, "healthy: 3 nodes, tolerates 1 node failure", "", 0},
		{
			threeNodes(), []api.Finding{aboutNode(finding.CertificateExpiring, "a")},
			"healthy: 3 nodes, tolerates 1 node failure", "", 0,
		},
		{
			threeNodes("b", "c"),
			[]api.Finding{failing, aboutNode(finding.NotServing, "a"), aboutNode(finding.ReplicasUnverified, "a")},
			"unavailable: 2 of 3 nodes are down (b, c), so no key has a quorum", "start b, c", 4,
		},
		{
			stalled, []api.Finding{failing},
			"unavailable: 1 of 3 nodes is down (b) and 1 of 3 nodes is slow (c), so no key has a quorum", "start b", 2,
		},
		{
			threeNodes("c"), []api.Finding{aboutNode(finding.ReplicasUnverified, "a"),
				aboutNode(finding.TaskFailing, "b")},
			"degraded: 1 of 3 nodes is down (c)", "start c", 2,
		},
		{
			full, []api.Finding{failing},
			"critical: 2 of 3 nodes are full (a, b), so 64 of 64 buckets reject new data until space is freed", "delete keys", 1,
		},
		// The cluster tolerates the node, so something else makes the requests fail.
		{threeNodes("c"), []api.Finding{failing}, "critical: 1 gateway is failing requests (app1)", "look up", 0},
		// One gateway's fault explains no failure of a node.
		{
			threeNodes(), []api.Finding{aboutNode(finding.RequestsFailing, "a"), finding.Overloaded.About(app, "busy")},
			"critical: 1 of 3 nodes is failing requests (a)", "look up", 0,
		},
		// Both ends of a broken link, and the node that reaches both, agree.
		{
			threeNodes("c"), []api.Finding{brokenLink("a", "c"), brokenLink("c", "a")},
			"degraded: 2 of 3 nodes cannot reach a running node (a, c)", "check the network", 1,
		},
		{
			threeNodes(), []api.Finding{brokenLink("a", "c"), brokenLink("c", "a")},
			"degraded: 2 of 3 nodes cannot reach a running node (a, c)", "check the network", 0,
		},
		{
			threeNodes("c"), []api.Finding{brokenLink("a", "c"), aboutNode(finding.NewConnectionsFail, "c")},
			"degraded: 1 of 3 nodes has trouble with new peer connections (c)", "check firewalls", 2,
		},
		{
			threeNodes("c"), []api.Finding{brokenLink("c", "a")},
			"degraded: 1 of 3 nodes cannot reach a running node (c)", "check the network", 1,
		},
		{
			threeNodes(), []api.Finding{finding.GatewayStopped.About(app, "fact")},
			"degraded: 1 gateway is stopped (app1)", "start or reconnect the gateway on app1", 0,
		},
		{
			threeNodes(), []api.Finding{api.Finding{Code: "later", Severity: "fatal",
				Remedy: "upgrade"}.WithSubject(app)},
			"critical: 1 gateway has the finding later (app1)", "upgrade", 0,
		},
	} {
		for range 2 {
			v := judge(c.ft, c.findings...)
			step := ""
			if v.NextStep != nil {
				step = v.NextStep.Text
			}
			isRightStep := strings.HasPrefix(step, c.step) && (step == "") == v.Healthy
			got := fmt.Sprint(v.Health, ": ", v.Headline)
			if got != c.headline || !isRightStep || len(v.Consequences) != c.consequences {
				t.Errorf("want %q, the step %q and %d consequences\ngot  %q, %q, %q", c.headline, c.step,
					c.consequences, got, step, v.Consequences)
			}
			slices.Reverse(c.findings)
		}
	}
}

// The verdict must not change if every message does.
func TestNoDecisionReadsAMessage(t *testing.T) {
	decide := func(text string, first, second *finding.Kind) string {
		findings := []api.Finding{first.About(api.NodeSubject("a"), "%s", text), second.About(app, "%s", text)}
		for i := range findings {
			findings[i].Remedy = text
		}
		v := judge(threeNodes("c"), findings...)
		blocker, _ := FindRestartBlocker(v.Findings, "a")
		out := fmt.Sprint(v.Health, v.Headline, v.Consequences, blocker.Code)
		for _, f := range v.Findings {
			out += f.Code + f.CausedBy
		}
		return out
	}
	for _, first := range finding.Kinds() {
		for _, second := range finding.Kinds() {
			a, b := decide("", first, second), decide("unkai SLOW: a; b", first, second)
			if a != b || strings.Contains(a, "{") {
				t.Errorf("%s and %s:\n%s\n%s", first.Code, second.Code, a, b)
			}
		}
	}
}

func TestEveryConsequenceHasAListedCause(t *testing.T) {
	var findings []api.Finding
	for _, kind := range finding.Kinds() {
		f := aboutNode(kind, "a")
		f.Peer = "a"
		findings = append(findings, f)
	}
	for ; len(findings) > 0; findings = findings[1:] {
		v := judge(threeNodes(), findings...)
		for _, f := range v.Findings {
			isRoot := func(root api.Finding) bool { return root.Code == f.CausedBy && root.CausedBy == "" }
			if f.CausedBy != "" && !slices.ContainsFunc(v.Findings, isRoot) {
				t.Errorf("%s has the cause %s, which is not a root", f.Code, f.CausedBy)
			}
		}
	}
}

func TestMerge(t *testing.T) {
	about := func(fact string) api.Finding { return finding.RequestsFailing.About(api.NodeSubject("a"), "%s", fact) }
	got := Merge([]api.Finding{about("flag").AsBrief(), about("writes and reads"), about("reads"), about("reads")})
	if len(got) != 1 || got[0].Fact != "writes and reads; reads" {
		t.Errorf("got %+v", got)
	}
}

func TestExpiredCertificateIsCriticalOnlyIfClientsNeedIt(t *testing.T) {
	for excludesClients, want := range map[bool]api.Health{false: api.HealthDegraded, true: api.HealthCritical} {
		s := &api.Status{Ready: true, Node: "a"}
		s.TLS = &api.TLSStatus{Problem: "expired", IsUnusable: true, ExcludesClients: excludesClients}
		findings := append([]api.Finding{aboutNode(finding.CertificateUnusable, "a")}, ListProcessFindings(s)...)
		if v := judge(threeNodes(), findings...); v.Health != want {
			t.Errorf("got %s, want %s", v.Health, want)
		}
	}
}

func TestFindingsDoNotGrowWithTheCluster(t *testing.T) {
	var findings []api.Finding
	for i := range 1000 {
		findings = append(findings, finding.GatewayLost.About(api.GatewaySubject(fmt.Sprint("app", i), "l"), "lost"))
	}
	v := judge(&api.FaultTolerance{Nodes: 256}, findings...)
	if len(v.Findings) != maxFindingsPerCode+1 || !strings.HasSuffix(v.Findings[maxFindingsPerCode].Fact, ": 992") {
		t.Errorf("got %+v", v.Findings)
	}
	if !strings.HasPrefix(v.Headline, "1000 gateways are lost (") ||
		v.NextStep.Command != "unkai gateway remove --all" {
		t.Errorf("got %q and %+v", v.Headline, v.NextStep)
	}
}

func TestCommandOmitsHostsThatNeedQuotes(t *testing.T) {
	for host, want := range map[string]string{"app-1.example": "app-1.example", "a; b": "--all", "-x": "--all"} {
		if got := adviseOnGateways([]string{host}).Command; got != "unkai gateway remove "+want {
			t.Errorf("%q: got %q", host, got)
		}
	}
}

// Stalled nodes fail writes, but serve reads.
func TestStalledNodesLeaveKeysReadable(t *testing.T) {
	top := newFiveNodeTopology(t)
	var stalled []slowness.Finding
	for _, id := range top.NodeIDs() {
		stalled = append(stalled, slowness.Finding{Node: id, Cause: slowness.Disk, Stalled: true})
	}
	ft := NewFaultTolerance(top, allExcept(), noneIsFull, nil, ListLoadFindings(stalled)...)
	v := judge(ft)
	text := fmt.Sprint(v, v.NextStep, ft.Describe())
	saysReadable := strings.HasSuffix(v.Headline, "64 of 64 buckets can be read, but not written")
	if !saysReadable || strings.Contains(text, "cannot be read") || !strings.Contains(text, "keep them running") {
		t.Error(text)
	}
}

func TestFindRestartBlocker(t *testing.T) {
	own := aboutNode(finding.RequestsFailing, "a")
	other := finding.RequestsFailing.About(app, "writes fail")
	rejecting := aboutNode(finding.ConnectionsFailing, "b")
	for name, tc := range map[string]struct {
		findings []api.Finding
		want     api.Finding
	}{
		"own failures":                {[]api.Finding{own, aboutNode(finding.ConnectionsFailing, "a")}, api.Finding{}},
		"failures of another process": {[]api.Finding{own, other}, other},
		"a fault that may explain all": {[]api.Finding{own, aboutNode(finding.DirectoryUnwritable, "a"), other},
			api.Finding{}},
		"another node rejects connections": {[]api.Finding{aboutNode(finding.NodeSlow, "a"), rejecting}, rejecting},
		"a gateway rejects connections": {[]api.Finding{finding.ConnectionsFailing.About(app, "full")},
			api.Finding{}},
		"a lockout explains nothing": {[]api.Finding{aboutNode(finding.ClientsLockedOut, "a"), other}, other},
		"only this node is slow":     {[]api.Finding{aboutNode(finding.NodeSlow, "a"), other}, api.Finding{}},
		"another node is slow too": {
			[]api.Finding{aboutNode(finding.NodeSlow, "a"), aboutNode(finding.NodeSlow, "b"), other}, other,
		},
		"another node is overloaded too": {
			[]api.Finding{aboutNode(finding.Overloaded, "a"), aboutNode(finding.Overloaded, "b"), other}, other,
		},
		"a gateway is lost": {[]api.Finding{finding.GatewayLost.About(app, "lost")}, api.Finding{}},
	} {
		if got, _ := FindRestartBlocker(tc.findings, "a"); got != tc.want {
			t.Errorf("%s: got %+v, want %+v", name, got, tc.want)
		}
	}
}

func addStalledNode(ft *api.FaultTolerance, id string) {
	f := NewSlowFinding(slowness.Verdict{Cause: slowness.Disk, Stalled: true}).WithSubject(api.NodeSubject(id))
	ft.NodeHealth = finding.NewNodeHealth(append(ft.Findings, f))
}
