package cli

import (
	"strings"
	"testing"
	"unicode/utf8"
)

func TestWrap(t *testing.T) {
	const id = "0123456789abcdef"
	for _, test := range []struct{ text, want string }{
		{"short", "short"},
		{strings.Repeat("é", 80), strings.Repeat("é", 80)},
		{strings.Repeat("a", 90), strings.Repeat("a", 90)},
		{strings.Repeat("a", 79) + " b c", strings.Repeat("a", 79) + "\n    b c"},
		{strings.Repeat("a", 78) + " b c", strings.Repeat("a", 78) + " b\n    c"},
		{"  a   " + strings.Repeat("b", 74) + " c\nd", "  a   " + strings.Repeat("b", 74) + "\n    c\nd"},
		{strings.Repeat("a ", 30) + "say 'unkai replace " + id + " " + id + "', and wait", strings.Repeat("a ", 30) + "say\n    'unkai replace " + id + " " + id + "', and wait"},
		{strings.Repeat("a ", 38) + "the node's own 'x' and more", strings.Repeat("a ", 38) + "the\n    node's own 'x' and more"},
	} {
		if got := Wrap(test.text, "    "); got != test.want {
			t.Errorf("%q becomes\n%q, want\n%q", test.text, got, test.want)
		}
	}
	for line := range strings.SplitSeq(Wrap(strings.Repeat("some words ", 100), "  "), "\n") {
		if n := utf8.RuneCountInString(line); n > Columns {
			t.Errorf("%d columns: %q", n, line)
		}
	}
}

// Scripts search the output for phrases, so only a terminal gets wrapped lines.
func TestStatusWrapsOnlyForTerminals(t *testing.T) {
	for _, terminal := range []bool{false, true} {
		s := newTestApp()
		s.terminal = terminal
		if code := s.run("status", "--verbose", "--http", site(t, 200, tolerantStatus)); code != 0 {
			t.Fatalf("exit code %d: %s", code, s.err.String())
		}
		long := 0
		for line := range strings.SplitSeq(s.out.String(), "\n") {
			if utf8.RuneCountInString(line) > Columns {
				long++
			}
		}
		if (long == 0) != terminal {
			t.Errorf("terminal %v: %d lines are too long:\n%s", terminal, long, s.out.String())
		}
	}
}
