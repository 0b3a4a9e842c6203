package storetest

import (
	"flag"
	"os"
	"testing"

	"pgregory.net/rapid"
)

func isFullTier() bool { return os.Getenv("UNKAI_FULL") == "1" }

// Iterations returns all in the full test tier, and quick otherwise or with -short.
func Iterations(all, quick int) int {
	if isFullTier() && !testing.Short() {
		return all
	}
	return quick
}

// checkProperty runs a property test. Outside the full tier it runs few cases from a fixed seed,
// unless the -rapid flags say otherwise.
func checkProperty(t *testing.T, property func(*rapid.T)) {
	t.Helper()
	if !isFullTier() {
		for name, value := range map[string]string{"rapid.checks": "15", "rapid.seed": "1"} {
			if f := flag.Lookup(name); f.Value.String() == f.DefValue {
				if err := f.Value.Set(value); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	rapid.Check(t, property)
}
