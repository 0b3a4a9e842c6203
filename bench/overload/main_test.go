package main

import (
	"flag"
	"testing"
)

func TestParseFlagsRejectsSmallValues(t *testing.T) {
	for size, isValid := range map[string]bool{"0": false, "1": false, "7": false, "8": true} {
		flags := flag.NewFlagSet("overload", flag.ContinueOnError)
		err := new(benchmark).ParseFlags(flags, []string{"--size", size})
		if (err == nil) != isValid {
			t.Errorf("--size %s: got error %v", size, err)
		}
	}
}
