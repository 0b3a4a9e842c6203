package admin

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"unkai/internal/api"
)

// series are the metrics that nodes and gateways give: name → label → values.
type series map[string]map[string][]string

func allSeries(t *testing.T) series {
	t.Helper()
	node, gateway := serving(), serving()
	node.Namespaces, node.Eventual, gateway.Gateway = []api.Namespace{{}}, &api.EventualStats{}, true
	all := series{"up": {}} // which Prometheus makes
	label := regexp.MustCompile(`([a-z_]+)="((?:[^"\\]|\\.)*)"`)
	for _, s := range []api.Status{node, gateway} {
		samples, _ := parse(t, ask(newServer(always(s)), "GET", "/metrics").Body.String())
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
	for _, labels := range all {
		labels["job"], labels["instance"] = nil, nil // which Prometheus adds
	}
	return all
}

var (
	word     = regexp.MustCompile(`[a-zA-Z_:][a-zA-Z0-9_:]*`)
	selector = regexp.MustCompile(`([a-z_:][a-z0-9_:]*)\{([^}]*)\}`)
	matcher  = regexp.MustCompile(`^([a-z_]+)(=~|!~|!=|=)"([^"]*)"$`)
	grouping = regexp.MustCompile(`\b(?:by|without|on|ignoring) \(([^)]*)\)`)
	window   = regexp.MustCompile(`\[[^\]]+\]`)
	told     = regexp.MustCompile(`\{\{ ?(?:\$labels\.)?([a-z_]+) ?\}\}`)
	// spoken are the words of PromQL that the files use.
	spoken = []string{"min", "max", "sum", "count", "rate", "increase", "time", "vector", "label_values", "and", "or"}
)

// unknown says what an expression of PromQL, and the text that goes with it, name that nobody
// gives.
func (all series) unknown(expr, text string) (wrong []string) {
	say := func(format string, args ...any) { wrong = append(wrong, fmt.Sprintf(format, args...)) }
	named := map[string]bool{} // labels of the metrics that are there
	rest := selector.ReplaceAllStringFunc(window.ReplaceAllString(expr, ""), func(s string) string {
		parts := selector.FindStringSubmatch(s)
		for one := range strings.SplitSeq(parts[2], ",") {
			m := matcher.FindStringSubmatch(one)
			if m == nil {
				say("%s is not understood", one)
				continue
			}
			values, there := all[parts[1]][m[1]]
			if !there || m[2] == "=" && !slices.Contains(values, m[3]) {
				say("%s has no label %s", parts[1], one)
			}
		}
		return parts[1]
	})
	groups := append(grouping.FindAllStringSubmatch(rest, -1), told.FindAllStringSubmatch(text, -1)...)
	rest = grouping.ReplaceAllString(rest, "")
	if args, ok := strings.CutPrefix(rest, "label_values("); ok { // Grafana's own
		metric, label, _ := strings.Cut(strings.TrimSuffix(args, ")"), ", ")
		rest, groups = metric, append(groups, []string{"", label})
	}
	for _, w := range word.FindAllString(rest, -1) {
		labels, metric := all[w]
		if !metric && !slices.Contains(spoken, w) {
			say("there is no metric %s", w)
		}
		for l := range labels {
			named[l] = true
		}
	}
	for _, g := range groups {
		for l := range strings.SplitSeq(g[1], ", ") {
			if !named[l] {
				say("nothing has a label %s", l)
			}
		}
	}
	return wrong
}

func TestUnknownIsFound(t *testing.T) {
	all := allSeries(t)
	for expr, wrong := range map[string]int{
		`sum by (command) (rate(unkai_commands_total{command="get",job=~"$job"}[5m])) > 0 or up == 0`: 0,
		`unkai_redy == 0`:                          1,
		`unkai_commands_total{comand="get"}`:       1,
		`unkai_commands_total{command="got"}`:      1,
		`sum by (command) (unkai_ready)`:           1,
		`label_values(unkai_ready, node)`:          1,
		`avg(unkai_raedy{job="x"}) + unkai_epochs`: 4, // a word that is not known here, too
	} {
		if got := all.unknown(expr, ""); len(got) != wrong {
			t.Errorf("%s: %q, want %d", expr, got, wrong)
		}
	}
}

// The alerts name only what nodes and gateways give.
func TestAlerts(t *testing.T) {
	text, err := os.ReadFile("../../monitoring/alerts.yml")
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
		_, rest, there := strings.Cut(rest, " expr: ")
		expr, rest, _ := strings.Cut(rest, "\n")
		if !there || len(expr) < 5 {
			t.Errorf("%s has no expression on one line", name)
		}
		for _, wrong := range all.unknown(expr, rest) {
			t.Errorf("%s: %s", name, wrong)
		}
	}
}

// So does the dashboard.
func TestDashboard(t *testing.T) {
	text, err := os.ReadFile("../../monitoring/dashboard.json")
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
		for _, wrong := range all.unknown(expr, legend) {
			t.Errorf("%s: %s: %s", where, expr, wrong)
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
