package cli

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"unkai/internal/health/finding"
)

const findingsPage = "../../docs/reference/FINDINGS.md"

// addFindingEntry puts a row before the first one of the same severity.
func addFindingEntry(t *testing.T, row string) {
	text, err := os.ReadFile(findingsPage)
	if err != nil {
		t.Fatal(err)
	}
	severity := strings.Split(row, "|")[2]
	at := regexp.MustCompile(`(?m)^\| \S+ \|` + severity + `\|`).FindIndex(text)[0]
	row = strings.NewReplacer("{is}", "A process is", "{has}", "A process has", "{its}", "its").Replace(row)
	if err := os.WriteFile(findingsPage, slices.Insert(text, at, []byte(row)...), 0o644); err != nil {
		t.Fatal(err)
	}
}

// With -update, the test adds the missing entries.
func TestEachFindingHasOneEntry(t *testing.T) {
	text, err := os.ReadFile(findingsPage)
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), "\n## Findings\n")
	section, _, _ = strings.Cut(section, "\n## ")
	entries := map[string]int{}
	for _, m := range regexp.MustCompile("(?m)^\\| `[^`]+` \\| [a-z]+ \\|").FindAllString(section, -1) {
		entries[m]++
	}
	isValidCode := regexp.MustCompile(`^[a-z]+(_[a-z]+)*$`).MatchString
	for _, kind := range finding.Kinds() {
		entry := fmt.Sprintf("| `%s` | %s |", kind.Code, kind.Severity)
		if entries[entry] == 0 && *update {
			addFindingEntry(t, fmt.Sprintf("%s %s | %s |\n", entry, kind.Condition, formatText(kind.Remedy)))
		} else if entries[entry] != 1 {
			t.Errorf("docs/reference/FINDINGS.md has %d rows that start with %s", entries[entry], entry)
		}
		delete(entries, entry)
		if kind.Remedy == "" || !isValidCode(kind.Code) {
			t.Errorf("%q has an invalid code or no remedy", kind.Code)
		}
		if kind.Severity.IsProblem() && kind.Condition == "" {
			t.Errorf("%q has no condition for the headline", kind.Code)
		}
	}
	for entry := range entries {
		t.Errorf("no finding matches the row %s", entry)
	}
}
