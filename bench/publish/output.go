package main

import (
	"regexp"
	"strings"
)

// harnessHeader repeats the command, with the paths of this machine.
var harnessHeader = regexp.MustCompile("(?m)^`go run .*\n\nData on .*\n")

// extractResults returns the part of a benchmark's output that belongs on the page. It reports false
// if the output has no Markdown table.
func extractResults(out string) (results string, ok bool) {
	results = strings.TrimSpace(harnessHeader.ReplaceAllString(out, ""))
	return results, containsTable(results)
}

func containsTable(markdown string) bool { return strings.Contains(markdown, "\n|---") }
