package main

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
)

// exclusionsFile lists the survivors that can neither change a result nor lose data.
const exclusionsFile = "internal/test/mutation/mutants/excluded.txt"

// readExclusions returns the reasons by the mutants' IDs. An entry is a line with an ID, and a line with a tab and the
// reason.
func readExclusions(path string) (map[string]string, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	lines := slices.DeleteFunc(strings.Split(string(text), "\n"), func(line string) bool {
		return line == "" || strings.HasPrefix(line, "#")
	})
	reasons := map[string]string{}
	for entry := range slices.Chunk(lines, 2) {
		if len(entry) < 2 || !strings.HasPrefix(entry[1], "\t") {
			return nil, fmt.Errorf("%s: a line with a tab and a reason must follow %q", path, entry[0])
		}
		reasons[entry[0]] = strings.TrimSpace(entry[1])
	}
	return reasons, nil
}

// report lists the survivors that need a decision, and the scores.
func (s *sample) report(exclusions map[string]string) string {
	var out strings.Builder
	var killed, hung, excluded, gone, open int
	drawnBy, killedBy := map[operator]int{}, map[operator]int{}
	byID := func(a, b mutant) int { return strings.Compare(a.ID, b.ID) }
	for _, m := range slices.SortedFunc(slices.Values(s.Mutants), byID) {
		drawnBy[m.Operator]++
		switch {
		case m.KilledBy != "":
			killed++
			killedBy[m.Operator]++
			if strings.HasPrefix(m.Failure, "hangs") {
				hung++
			}
			if exclusions[m.ID] != "" {
				fmt.Fprintf(&out, "excluded, but killed by %s: %s\n", m.KilledBy, m.ID)
			}
		case m.IsGone:
			gone++
		case exclusions[m.ID] != "":
			excluded++
		default:
			open++
			fmt.Fprintf(&out, "%s\n\tsurvives at %s:%d; took effect in %d tests\n", m.ID, m.File, m.Line, m.Infections)
		}
	}
	for _, test := range slices.Sorted(maps.Keys(s.Unusable)) {
		fmt.Fprintf(&out, "fails without a mutant: %s: %s\n", test, s.Unusable[test])
	}
	fmt.Fprintf(&out, "\nseed %d: %d of %d sites; %d tests have run\n", s.seed, len(s.Mutants), s.Population,
		len(s.Finished))
	for _, op := range operators {
		fmt.Fprintf(&out, "  %-8s %3d of %3d killed\n", op, killedBy[op], drawnBy[op])
	}
	fmt.Fprintf(&out, "killed %d (%d by a hang), excluded %d, no longer in the source %d, other survivors %d\n",
		killed, hung, excluded, gone, open)
	percent := func(total int) float64 { return 100 * float64(killed) / float64(max(total, 1)) }
	fmt.Fprintf(&out, "score: %.1f %% of all mutants, %.1f %% without the excluded ones\n",
		percent(killed+open+excluded), percent(killed+open))
	return out.String()
}
