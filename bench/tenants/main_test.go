package main

import (
	"flag"
	"strings"
	"testing"

	"unkai/bench/internal/load"
)

func TestInvalidFlagsAreRejected(t *testing.T) {
	for _, args := range []string{"--only (", "--only absent", "--duration 10ms"} {
		if new(benchmark).ParseFlags(flag.NewFlagSet("", flag.ContinueOnError), strings.Fields(args)) == nil {
			t.Errorf("%q was accepted", args)
		}
	}
}

func TestOnlyTheNewBuildCanFail(t *testing.T) {
	failed, succeeded := load.Tally{Rejected: 1}, load.Tally{Succeeded: 1}
	for _, c := range []struct {
		row       row
		wantError bool
	}{
		{row{Build: newBuild, Quiet: succeeded, Noisy: failed}, false},
		{row{Build: newBuild, Quiet: succeeded, Noisy: succeeded, needsNoise: true}, false},
		{row{Build: newBuild, Quiet: succeeded, Noisy: failed, needsNoise: true}, true},
		{row{Build: newBuild, Quiet: failed}, true},
		{row{Build: oldBuild, Quiet: failed}, false},
	} {
		if err := checkRows([]row{c.row}); (err != nil) != c.wantError {
			t.Errorf("%+v: got %v", c.row, err)
		}
	}
}
