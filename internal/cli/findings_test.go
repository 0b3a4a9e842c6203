package cli

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"unkai/internal/health/finding"
)

func TestEachFindingHasOneEntry(t *testing.T) {
	text, err := os.ReadFile("../../docs/TROUBLESHOOTING.md")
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
		if entries[entry] != 1 {
			t.Errorf("docs/TROUBLESHOOTING.md has %d rows that start with %s", entries[entry], entry)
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
