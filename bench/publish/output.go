package main

import (
	"regexp"
	"slices"
	"strings"

	"unkai/bench/internal/harness"
)

var (
	// harnessHeader repeats the command, with the paths of this machine.
	harnessHeader = regexp.MustCompile("(?m)^`go run .*\n\nData on .*\n")
	// testNoise matches the status lines and source positions of go test, and the met targets of TestZones.
	testNoise = regexp.MustCompile(`(?m)^ *(?:=== |--- |PASS|FAIL|ok\s|met; ).*\n|^ +\w+\.go:\d+: `)
	testLog   = regexp.MustCompile(`(?m)^ +\w+\.go:\d+: (.*)$`)
	// benchmarkResult captures the name and the metrics of a Go benchmark.
	benchmarkResult = regexp.MustCompile(`(?m)^Benchmark(\S+?)(?:-\d+)?\s+\d+\t(.*)$`)
)

// formatOutput converts the output of a benchmark to Markdown. It returns "" if there are no results.
func formatOutput(out string) string {
	out = harnessHeader.ReplaceAllString(out, "")
	if strings.Contains(out, "\n|---") {
		return strings.TrimSpace(out)
	}
	if results := benchmarkResult.FindAllStringSubmatch(out, -1); results != nil {
		paragraphs := []string{formatGoBenchmarks(results)}
		// A benchmark logs what limits its results, such as a rate that it did not reach.
		for _, line := range testLog.FindAllStringSubmatch(out, -1) {
			paragraphs = append(paragraphs, line[1])
		}
		return strings.Join(paragraphs, "\n\n")
	}
	if strings.Contains(out, "--- SKIP") || strings.Contains(out, "no tests to run") {
		return ""
	}
	out = strings.Trim(testNoise.ReplaceAllString(out, ""), "\n")
	if out == "" {
		return ""
	}
	return "```text\n" + out + "\n```"
}

// formatGoBenchmarks returns one table for each set of units.
func formatGoBenchmarks(results [][]string) string {
	var headers []string
	rows := map[string][]string{}
	for _, result := range results {
		header := "Benchmark"
		row := result[1]
		for metric := range strings.SplitSeq(result[2], "\t") {
			value, unit, _ := strings.Cut(strings.TrimSpace(metric), " ")
			header += " | " + unit
			row += " | " + value
		}
		if !slices.Contains(headers, header) {
			headers = append(headers, header)
		}
		rows[header] = append(rows[header], row)
	}
	var m harness.Markdown
	for _, header := range headers {
		m.Table(header)
		for _, row := range rows[header] {
			m.Row("%s", row)
		}
	}
	return strings.TrimSpace(m.String())
}

// missedOnlyTargets reports whether TestZones failed although all of its measurements completed.
// The page must show such results too.
func missedOnlyTargets(out string) bool {
	return strings.Contains(out, "missed a target") && strings.Count(out, "--- FAIL") == 1
}
