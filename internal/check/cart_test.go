package check_test

import (
	"strings"
	"testing"

	"unkai/internal/check"
)

func TestCart(t *testing.T) {
	wrote := func(value string, over ...string) check.CartWrite {
		return check.CartWrite{Value: value, Replaces: over}
	}
	doubt := func(value string, over ...string) check.CartWrite {
		return check.CartWrite{Value: value, Replaces: over, InDoubt: true}
	}
	type writes = []check.CartWrite
	for name, c := range map[string]struct {
		writes writes
		values string
		wrong  string // what is said of which value; none: it is good
	}{
		"nothing":                            {},
		"one after another":                  {writes{wrote("a"), wrote("b a", "a")}, "b a", ""},
		"noted in another order":             {writes{wrote("b a", "a"), wrote("a")}, "b a", ""},
		"written apart":                      {writes{wrote("a"), wrote("b a", "a"), wrote("c a", "a")}, "b a,c a", ""},
		"and merged":                         {writes{wrote("a"), wrote("b"), wrote("c a b", "a", "b")}, "c a b", ""},
		"a token lost":                       {writes{wrote("a"), wrote("b a", "a"), wrote("c a", "a")}, "b a", `"c a" is lost`},
		"all lost, and said once":            {writes{wrote("a"), wrote("b a", "a")}, "", `"b a" is lost`},
		"only one was merged":                {writes{wrote("a"), wrote("b"), wrote("c a", "a")}, "c a", `"b" is lost`},
		"a removed token returned":           {writes{wrote("a"), wrote("b", "a")}, "a,b", `"a" reappeared`},
		"in place of what removed it":        {writes{wrote("a"), wrote("b", "a")}, "a", `"a" reappeared,"b" is lost`},
		"deleted":                            {writes{wrote("a"), wrote("b a", "a"), wrote("", "b a")}, "", ""},
		"deleted, and back":                  {writes{wrote("a"), wrote("", "a")}, "a", `"a" reappeared`},
		"deleted by one who had not seen it": {writes{wrote("a"), wrote("b"), wrote("", "a")}, "", `"b" is lost`},
		"deleted on one side":                {writes{wrote("a"), wrote("", "a"), wrote("b a", "a")}, "b a", ""},
		"in doubt, and there":                {writes{wrote("a"), doubt("b a", "a")}, "b a", ""},
		"in doubt, and not":                  {writes{wrote("a"), doubt("b a", "a")}, "a", ""},
		"in doubt, and neither":              {writes{wrote("a"), doubt("b a", "a")}, "", `"a" is lost`},
		"in doubt, read, and lost":           {writes{wrote("a"), doubt("b a", "a"), wrote("c", "b a")}, "a", `"a" reappeared,"c" is lost`},
		"in doubt, there, and what it took":  {writes{wrote("a"), doubt("b a", "a")}, "a,b a", `"a" reappeared`},
		"a delete in doubt":                  {writes{wrote("a"), doubt("", "a")}, "", ""},
		"that did not happen":                {writes{wrote("a"), doubt("", "a")}, "a", ""},
		"refused, and there":                 {writes{wrote("a")}, "a,b", `"b" is present`},
	} {
		t.Run(name, func(t *testing.T) {
			split := func(list string) []string {
				return strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
			}
			got, want := check.VerifyCart(c.writes, split(c.values)), split(c.wrong)
			for i := range max(len(got), len(want)) {
				if i >= len(got) || i >= len(want) || !strings.HasPrefix(got[i], want[i]) {
					t.Fatalf("%q and not %q", got, want)
				}
			}
		})
	}
}

func TestCount(t *testing.T) {
	for value, good := range map[int64]bool{9: false, 10: true, 12: true, 13: false} {
		if wrong := check.VerifyCounter(10, 2, value); (len(wrong) == 0) != good {
			t.Errorf("%d: %q", value, wrong)
		}
	}
}
