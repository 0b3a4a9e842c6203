package main

import (
	"flag"
	"strings"
	"testing"
)

func TestInvalidFlagsAreRejected(t *testing.T) {
	for _, args := range []string{"--only idle,etdc", "--only idle,idle", "--rounds 0", "--duration 0", "--keys 1", "--gb 0"} {
		if new(benchmark).ParseFlags(flag.NewFlagSet("", flag.ContinueOnError), strings.Fields(args)) == nil {
			t.Errorf("%q was accepted", args)
		}
	}
}
