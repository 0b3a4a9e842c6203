package main

import (
	"maps"
	"slices"
	"testing"
)

func TestOnlyARiseBeyondTheToleranceFails(t *testing.T) {
	recorded := record{"gets": {"instructions": 1000, "allocations": 0.5}}
	for _, c := range []struct {
		measured record
		want     []string
	}{
		{record{"gets": {"instructions": 1020, "allocations": 0.54}}, nil},
		{record{"gets": {"instructions": 500}}, nil},
		{record{"gets": {"instructions": 1021}}, []string{"gets: instructions rose from 1000 to 1021"}},
		{record{"gets": {"allocations": 0.6}}, []string{"gets: allocations rose from 0.5 to 0.6"}},
		{record{"sets": {"messages": 5}}, []string{"sets: messages rose from 0 to 5"}},
	} {
		if got := c.measured.findRises(recorded); !slices.Equal(got, c.want) {
			t.Errorf("%v: got %q, want %q", c.measured, got, c.want)
		}
	}
}

func TestParseEvents(t *testing.T) {
	got, err := parseEvents("event: sysTime\nevents: Ir Dr sysCount\nsummary: 1 1 1\nfn=f\n0 7 3\n\ntotals: 7 3\n")
	if want := map[string]float64{"Ir": 7, "Dr": 3}; err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
	for _, profile := range []string{"", "events: Ir\n", "events: Ir\ntotals: 0\n", "events: Ir\ntotals: x\n"} {
		if _, err := parseEvents(profile); err == nil {
			t.Errorf("%q was accepted", profile)
		}
	}
}

// The full tier builds the edited files. This test lets the gate notice a change in one, as from a new version of Go.
func TestEditsApply(t *testing.T) {
	if _, err := writeOverlay(t.TempDir()); err != nil {
		t.Error(err)
	}
}

// The instruction cache misses are those of two builds that differ only in code that the load does not run.
func TestMovedCodeIsNoRise(t *testing.T) {
	withCodeMisses := func(n float64) record {
		totals := map[string]float64{"requests": 256, "Ir": 273171372, "I1mr": n, "D1mr": 1862740, "D1mw": 1359278}
		return record{"mgets": perRequest(totals)}
	}
	if rises := withCodeMisses(1408582).findRises(withCodeMisses(840432)); rises != nil {
		t.Errorf("got the rises %q", rises)
	}
}
