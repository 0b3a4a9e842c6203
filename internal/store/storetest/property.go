package storetest

import (
	"flag"
	"testing"

	"unkai/internal/test/testenv"

	"pgregory.net/rapid"
)

// checkProperty runs a property test. Outside the full tier it runs few cases from a fixed seed, unless the -rapid
// flags say otherwise.
func checkProperty(t *testing.T, property func(*rapid.T)) {
	t.Helper()
	if !testenv.IsFull() {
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
