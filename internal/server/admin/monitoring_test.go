package admin

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/server/frontend"
	"unkai/internal/test/frontendtest"
	"unkai/internal/test/testenv"
)

// series holds the metrics that nodes and gateways export: name → label → values.
type series map[string]map[string][]string

func allSeries(t *testing.T) series {
	t.Helper()
	node, gateway := servingStatus(), servingStatus()
	node.Namespaces, gateway.Gateway = []api.Namespace{{}}, true
	frontendtest.New(frontend.Config{Now: func() int64 { return 0 }}).Report(&node.Stats)
	node.TLS, node.LastBackupAt = &api.TLSStatus{}, 1
	node.NodeHealth.Slow = []api.SlowNode{{}}
	node.NodeHealth.Impaired = []api.Impairment{{Effect: api.EffectDegraded}}
	for _, severity := range []api.Severity{api.SeverityCritical, api.SeverityDegraded, api.SeverityWarning} {
		node.Findings = append(node.Findings, api.Finding{Severity: severity})
	}
	node.IsInMinority = true
	node.Findings = append(node.Findings, api.Finding{Subject: node.Subject(), CausedBy: "c"})
	all := series{"up": {"stopped": {"true"}}} // Prometheus generates this metric.
	label := regexp.MustCompile(`([a-z_]+)="((?:[^"\\]|\\.)*)"`)
	for _, s := range []api.Status{node, gateway} {
		samples, _ := parseMetrics(t, doRequest(newServer(fixedStatus(s)), "GET", "/metrics").Body.String())
		for sample := range samples {
			name, labels, _ := strings.Cut(sample, "{")
			if all[name] == nil {
				all[name] = map[string][]string{}
			}
			for _, l := range label.FindAllStringSubmatch(labels, -1) {
				all[name][l[1]] = append(all[name][l[1]], l[2])
			}
		}
	}
	// Only a node has the other components. The reference page is generated from one.
	page, err := os.ReadFile("../../../docs/reference/METRICS.md")
	if err != nil {
		t.Fatal(err)
	}
	row := regexp.MustCompile("(?m)^\\| `(unkai_\\w+)` \\| (\\w+) \\|([^|]*)\\|")
	for _, m := range row.FindAllStringSubmatch(string(page), -1) {
		name, labels := m[1], word.FindAllString(m[3], -1)
		if m[2] == "histogram" {
			name, labels = name+"_bucket", append(labels, "le")
		}
		if all[name] == nil {
			all[name] = map[string][]string{}
			for _, l := range labels {
				all[name][l] = nil
			}
		}
	}
	for _, labels := range all {
		labels["job"], labels["instance"] = nil, nil // Prometheus adds these labels.
	}
	return all
}

var (
	word          = regexp.MustCompile(`[a-zA-Z_:][a-zA-Z0-9_:]*`)
	selector      = regexp.MustCompile(`([a-z_:][a-z0-9_:]*)\{([^}]*)\}`)
	matcher       = regexp.MustCompile(`^([a-z_]+)(=~|!~|!=|=)"([^"]*)"$`)
	grouping      = regexp.MustCompile(`\b(?:by|without|on|ignoring) \(([^)]*)\)`)
	window        = regexp.MustCompile(`\[[^\]]+\]`)
	templateLabel = regexp.MustCompile(`\{\{ ?(?:\$labels\.)?([a-z_]+) ?\}\}`)
	// promQLWords are the PromQL functions and operators that the files use.
	promQLWords = []string{"min", "max", "sum", "count", "rate", "increase", "time", "vector", "label_values", "and", "or", "unless", "avg_over_time", "histogram_quantile", "changes", "max_over_time"}
)

// findUnknownNames reports the metrics and labels in a PromQL expression and its template text that
// no process exports.
func (all series) findUnknownNames(expr, text string) (problems []string) {
	report := func(format string, args ...any) { problems = append(problems, fmt.Sprintf(format, args...)) }
	knownLabels := map[string]bool{} // Labels of the metrics in expr
	rest := selector.ReplaceAllStringFunc(window.ReplaceAllString(expr, ""), func(s string) string {
		parts := selector.FindStringSubmatch(s)
		for term := range strings.SplitSeq(parts[2], ",") {
			m := matcher.FindStringSubmatch(term)
			if m == nil {
				report("%s is not understood", term)
				continue
			}
			values, exists := all[parts[1]][m[1]]
			if !exists || m[2] == "=" && !slices.Contains(values, m[3]) {
				report("%s has no label %s", parts[1], term)
			}
		}
		return parts[1]
	})
	groups := append(grouping.FindAllStringSubmatch(rest, -1), templateLabel.FindAllStringSubmatch(text, -1)...)
	rest = grouping.ReplaceAllString(rest, "")
	if args, ok := strings.CutPrefix(rest, "label_values("); ok { // A Grafana function.
		metric, label, _ := strings.Cut(strings.TrimSuffix(args, ")"), ", ")
		rest, groups = metric, append(groups, []string{"", label})
	}
	for _, w := range word.FindAllString(rest, -1) {
		labels, metric := all[w]
		if !metric && !slices.Contains(promQLWords, w) {
			report("there is no metric %s", w)
		}
		for l := range labels {
			knownLabels[l] = true
		}
	}
	for _, g := range groups {
		for l := range strings.SplitSeq(g[1], ", ") {
			if !knownLabels[l] {
				report("no metric has the label %s", l)
			}
		}
	}
	return problems
}

func TestFindUnknownNames(t *testing.T) {
	all := allSeries(t)
	for expr, want := range map[string]int{
		`sum by (command) (rate(unkai_commands_total{command="get",job=~"$job"}[5m])) > 0 or up == 0`: 0,
		`unkai_redy == 0`:                          1,
		`unkai_commands_total{comand="get"}`:       1,
		`unkai_commands_total{command="got"}`:      1,
		`sum by (command) (unkai_ready)`:           1,
		`label_values(unkai_ready, node)`:          1,
		`avg(unkai_raedy{job="x"}) + unkai_epochs`: 4, // avg is not in promQLWords either.
	} {
		if got := all.findUnknownNames(expr, ""); len(got) != want {
			t.Errorf("%s: %q, want %d", expr, got, want)
		}
	}
}

// The alerts refer only to metrics and labels that exist.
func TestAlerts(t *testing.T) {
	text, err := os.ReadFile("../../../monitoring/alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	all := allSeries(t)
	alerts := strings.Split(string(text), "- alert: ")[1:]
	if len(alerts) == 0 {
		t.Error("there are no alerts")
	}
	for _, alert := range alerts {
		name, rest, _ := strings.Cut(alert, "\n")
		_, rest, exists := strings.Cut(rest, " expr: ")
		expr, rest, _ := strings.Cut(rest, "\n")
		if !exists || len(expr) < 5 {
			t.Errorf("%s has no expression on one line", name)
		}
		for _, problem := range all.findUnknownNames(expr, rest) {
			t.Errorf("%s: %s", name, problem)
		}
	}
}

// The dashboard refers only to metrics and labels that exist.
func TestDashboard(t *testing.T) {
	text, err := os.ReadFile("../../../monitoring/dashboard.json")
	if err != nil {
		t.Fatal(err)
	}
	var board struct {
		Templating struct {
			List []struct {
				Type  string
				Query json.RawMessage
			}
		}
		Panels []struct {
			Title   string
			Targets []struct{ Expr, LegendFormat string }
		}
	}
	if err := json.Unmarshal(text, &board); err != nil {
		t.Fatal(err)
	}
	all := allSeries(t)
	check := func(where, expr, legend string) {
		for _, problem := range all.findUnknownNames(expr, legend) {
			t.Errorf("%s: %s: %s", where, expr, problem)
		}
	}
	for _, v := range board.Templating.List {
		if v.Type != "query" {
			continue
		}
		var q struct{ Query string }
		if err := json.Unmarshal(v.Query, &q); err != nil {
			t.Fatal(err)
		}
		check("a variable", q.Query, "")
	}
	for _, p := range board.Panels {
		if len(p.Targets) == 0 {
			t.Errorf("%s shows nothing", p.Title)
		}
		for _, target := range p.Targets {
			check(p.Title, target.Expr, target.LegendFormat)
		}
	}
}

// Every alert has a test in testdata, and promtool passes those tests.
func TestAlertsWithPromtool(t *testing.T) {
	testenv.SkipIfShort(t)
	rules, err := os.ReadFile("../../../monitoring/alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	files := []string{"testdata/alerts_test.yml", "testdata/alerts_daily_test.yml"}
	var tests []byte
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		tests = append(tests, text...)
	}
	for _, m := range regexp.MustCompile(`- alert: (\w+)`).FindAllStringSubmatch(string(rules), -1) {
		if !strings.Contains(string(tests), "alertname: "+m[1]+"\n") {
			t.Errorf("%s has no test", m[1])
		}
	}
	promtool := testenv.RequireProgram(t, "promtool", "prometheus")
	if out, err := exec.CommandContext(t.Context(), promtool, append([]string{"test", "rules"}, files...)...).CombinedOutput(); err != nil {
		t.Errorf("promtool: %v\n%s", err, out)
	}
}
