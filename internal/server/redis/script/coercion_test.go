package script

import (
	"math"
	"strconv"
	"testing"
)

// FuzzShortDecimals compares the fast paths for parsing and formatting numbers with package strconv.
func FuzzShortDecimals(f *testing.F) {
	for _, seed := range []string{
		"0", "-0", "+7", "1.", ".5", ".", "-", "1.2.3", "--1", "0.1", "19.99", "-0.3", "0.0001", "0.00001",
		"1e14", "1e-320", "99999999999999", "999999999999999", "9007199254740993",
		"9999999999.9999", "9999999999.99996", "0.30000000000000004",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, s string) {
		want, err := strconv.ParseFloat(s, 64)
		got, ok := parseShortDecimal(text(s))
		if ok && (err != nil || math.Float64bits(float64(got)) != math.Float64bits(want)) {
			t.Errorf("%q: parsed %v, want %v, %v", s, got, want, err)
		}
		if got := new(machine).appendNumber(nil, number(want)); string(got) != number(want).format(14) {
			t.Errorf("%q: formatted %s, want %s", s, got, number(want).format(14))
		}
	})
}
