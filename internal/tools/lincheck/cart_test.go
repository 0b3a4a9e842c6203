package lincheck_test

import (
	"strings"
	"testing"

	"unkai/internal/tools/lincheck"
)

func TestVerifyCart(t *testing.T) {
	wrote := func(value string, replaces ...string) lincheck.CartWrite {
		return lincheck.CartWrite{Value: value, Replaces: replaces}
	}
	doubt := func(value string, replaces ...string) lincheck.CartWrite {
		return lincheck.CartWrite{Value: value, Replaces: replaces, InDoubt: true}
	}
	type writes = []lincheck.CartWrite
	for name, c := range map[string]struct {
		writes writes
		values string
		wrong  string // Comma-separated prefixes of the expected violations
	}{
		"nothing":                       {},
		"sequential":                    {writes{wrote("a"), wrote("b a", "a")}, "b a", ""},
		"recorded out of order":         {writes{wrote("b a", "a"), wrote("a")}, "b a", ""},
		"concurrent writes":             {writes{wrote("a"), wrote("b a", "a"), wrote("c a", "a")}, "b a,c a", ""},
		"siblings merged":               {writes{wrote("a"), wrote("b"), wrote("c a b", "a", "b")}, "c a b", ""},
		"a token lost":                  {writes{wrote("a"), wrote("b a", "a"), wrote("c a", "a")}, "b a", `"c a" is lost`},
		"lost chain reported once":      {writes{wrote("a"), wrote("b a", "a")}, "", `"b a" is lost`},
		"only one was merged":           {writes{wrote("a"), wrote("b"), wrote("c a", "a")}, "c a", `"b" is lost`},
		"a removed token returned":      {writes{wrote("a"), wrote("b", "a")}, "a,b", `"a" reappeared`},
		"old value replaces new":        {writes{wrote("a"), wrote("b", "a")}, "a", `"a" reappeared,"b" is lost`},
		"deleted":                       {writes{wrote("a"), wrote("b a", "a"), wrote("", "b a")}, "", ""},
		"deleted value reappears":       {writes{wrote("a"), wrote("", "a")}, "a", `"a" reappeared`},
		"delete removes unread value":   {writes{wrote("a"), wrote("b"), wrote("", "a")}, "", `"b" is lost`},
		"deleted on one side":           {writes{wrote("a"), wrote("", "a"), wrote("b a", "a")}, "b a", ""},
		"in doubt, applied":             {writes{wrote("a"), doubt("b a", "a")}, "b a", ""},
		"in doubt, not applied":         {writes{wrote("a"), doubt("b a", "a")}, "a", ""},
		"in doubt, both values lost":    {writes{wrote("a"), doubt("b a", "a")}, "", `"a" is lost`},
		"in doubt, read, and lost":      {writes{wrote("a"), doubt("b a", "a"), wrote("c", "b a")}, "a", `"a" reappeared,"c" is lost`},
		"in doubt, both values present": {writes{wrote("a"), doubt("b a", "a")}, "a,b a", `"a" reappeared`},
		"delete in doubt, applied":      {writes{wrote("a"), doubt("", "a")}, "", ""},
		"delete in doubt, not applied":  {writes{wrote("a"), doubt("", "a")}, "a", ""},
		"rejected write present":        {writes{wrote("a")}, "a,b", `"b" is present`},
	} {
		t.Run(name, func(t *testing.T) {
			split := func(list string) []string {
				return strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
			}
			got, want := lincheck.VerifyCart(c.writes, split(c.values)), split(c.wrong)
			for i := range max(len(got), len(want)) {
				if i >= len(got) || i >= len(want) || !strings.HasPrefix(got[i], want[i]) {
					t.Fatalf("got %q, want %q", got, want)
				}
			}
		})
	}
}

func TestVerifyCounter(t *testing.T) {
	for value, good := range map[int64]bool{9: false, 10: true, 12: true, 13: false} {
		if violations := lincheck.VerifyCounter(10, 2, value); (len(violations) == 0) != good {
			t.Errorf("%d: %q", value, violations)
		}
	}
}
