package main

import (
	"fmt"
	"strings"
	"testing"
)

const comparisonResults = `{
"baseline": "memcached", "rounds": 2, "seconds": 3,
"ratios": [
  {"scenario": "sets", "server": "disk", "of": "p50", "median": 9, "min": 9, "max": 9},
  {"scenario": "sets", "server": "disk", "of": "throughput", "median": 0.45, "min": 0.4, "max": 0.5,
   "target": "≥ 0.60", "reached": false}],
"measurements": [
  {"round": 1, "scenario": "sets", "server": "memcached", "version": "1.6.18",
   "operations_per_second": 40000, "p50_us": 900, "p99_us": 4000, "server_cpu_us_per_operation": 15},
  {"round": 1, "scenario": "sets", "server": "disk", "version": "1.6.18-unkai-9.9",
   "operations_per_second": 20000, "p50_us": 8000, "p99_us": 20000, "server_cpu_us_per_operation": 50},
  {"round": 2, "scenario": "sets", "server": "disk", "version": "1.6.18-unkai-9.9",
   "operations_per_second": 24000, "p50_us": 9000, "p99_us": 30000, "server_cpu_us_per_operation": 60},
  {"round": 2, "scenario": "sets", "server": "memcached", "version": "1.6.18",
   "operations_per_second": 60000, "p50_us": 700, "p99_us": 5000, "server_cpu_us_per_operation": 17}]}`

// formatZonesResults returns the same latencies for every operation, followed by extraRows.
func formatZonesResults(extraRows ...string) string {
	var rows []string
	for _, op := range zoneOperations {
		rows = append(rows,
			fmt.Sprintf(`{"name": "%s, p50", "values": [0.4781, 20, 60, 7, 7, 7], "limits": [5], "missed": true}`, op.name),
			fmt.Sprintf(`{"name": "%s, p99", "values": [1.5, 121.4, 92, 7, 7, 7]}`, op.name))
	}
	rows = append(rows, extraRows...)
	return "[" + strings.Join(rows, ",") + "]"
}

func mustConvert(t *testing.T, format, results string) string {
	t.Helper()
	var out strings.Builder
	if err := run([]string{format}, strings.NewReader(results), &out); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func TestComparisonShowsMediansAndThroughputRatio(t *testing.T) {
	const want = `
Medians of 2 rounds of 3s, with memcached 1.6.18.

| Load | System | Requests/s | p50 (ms) | p99 (ms) | CPU (µs) | Throughput relative to memcached |
|---|---|---|---|---|---|---|
| sets | memcached | 50,000 | 0.800 | 4.50 | 16.0 |  |
|  | Unkai, disk store | 22,000 | 8.50 | 25.0 | 55.0 | 0.45 (0.40–0.50) |
`
	if got := mustConvert(t, "compare", comparisonResults); got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}

func TestZonesShowsTheClientsOfNodes(t *testing.T) {
	got := mustConvert(t, "zones", formatZonesResults())
	for _, op := range zoneOperations {
		want := "| " + op.label + " | 0.478 | 1.50 | 20.0 | 121 | 60.0 | 92.0 |\n"
		if !strings.Contains(got, want) {
			t.Errorf("the table lacks %q:\n%s", want, got)
		}
	}
}

func TestIncompleteResultsAreRejected(t *testing.T) {
	for _, c := range []struct{ format, results, want string }{
		{"other", comparisonResults, "compare or zones"},
		{"compare", "", "end of JSON input"},
		{"compare", "{}", "no measurements"},
		{"compare", strings.ReplaceAll(comparisonResults, "throughput", "p99"), "no throughput ratio"},
		{"zones", "", "end of JSON input"},
		{"zones", strings.ReplaceAll(formatZonesResults(), "--local set, p99", "other"), "--local set: the latencies are missing"},
		{"zones", formatZonesResults(`{"name": "strong set, failed", "values": [0, 2, 0, 0, 0, 0]}`), "strong set: requests failed"},
	} {
		var out strings.Builder
		err := run([]string{c.format}, strings.NewReader(c.results), &out)
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", c.format, err, c.want)
		}
		if out.Len() > 0 {
			t.Errorf("%s: printed a partial table:\n%s", c.format, &out)
		}
	}
}
