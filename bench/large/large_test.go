package main

import (
	"flag"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai/bench/internal/load"
)

func TestKeyStreamCountsLiveKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := newKeyStream(settings{rate: 10, duration: 20 * time.Second, minTTL: 5 * time.Second, maxTTL: 5 * time.Second})
		written := 0
		k.sendKeys(0, func(load.Request) bool {
			written++
			return true
		})
		if live, later := k.countLive(19*time.Second), k.countLive(time.Minute); written != 200 || live != 50 || later != 0 {
			t.Errorf("wrote %d keys, of which %d live at the end and %d later; want 200, 50 and 0", written, live, later)
		}
	})
}

func TestInvalidFlagsAreRejected(t *testing.T) {
	for _, args := range []string{"", "compare --gb 0", "shrink", "node --gb 0", "expire --nodes 2", "expire --duration 1m"} {
		if _, err := parseFlags(strings.Fields(args)); err == nil {
			t.Errorf("%q was accepted", args)
		}
	}
	if s, err := parseFlags([]string{"expire"}); err != nil || s.rate != 5000 {
		t.Errorf("got %+v, %v", s, err)
	}
}

func parseFlags(args []string) (*settings, error) {
	s := new(settings)
	return s, s.ParseFlags(flag.NewFlagSet("", flag.ContinueOnError), args)
}
