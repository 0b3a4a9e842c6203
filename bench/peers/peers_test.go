package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"flag"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai/bench/internal/harness"
)

func TestRatiosCompareTheSameRound(t *testing.T) {
	r := report{Systems: []systemInfo{{Name: "unkai"}, {Name: "etcd"}, {Name: "valkey"}}}
	for round, rates := range [][2]float64{{100, 50}, {900, 300}, {80, 20}} {
		r.Measured = append(r.Measured,
			roundResult{System: "unkai", Round: round + 1, Reads: loadResult{PerSecond: rates[0], ServerCPU: 10}},
			roundResult{System: "etcd", Round: round + 1, Reads: loadResult{PerSecond: rates[1], ServerCPU: 40}})
	}
	r.computeRatios()
	got := r.Ratios[0]
	if got.What != "reads" || got.Peer != "etcd" || got.Median != 3 || got.Min != 2 || got.Max != 4 || got.CPU != 0.25 {
		t.Errorf("got %+v, want 3 (2–4), CPU 0.25", got)
	}
	if v := describeTarget(got.Target, got.Median); v != "≥ 4: MISSED" {
		t.Errorf("describeTarget() = %q", v)
	}
	got.Median = 4
	if v := describeTarget(got.Target, got.Median); v != "≥ 4: met" {
		t.Errorf("describeTarget() = %q", v)
	}
	if slices.ContainsFunc(r.Ratios, func(x ratio) bool { return x.Peer != "etcd" }) {
		t.Errorf("got ratios for a system that did not run: %+v", r.Ratios)
	}
}

func TestMissingSystemsAreReported(t *testing.T) {
	var out harness.Markdown
	r := report{Missing: []missingSystem{{Name: "valkey", Why: "not installed", Get: "micromamba install -c conda-forge valkey-server"}}}
	r.Print(&out)
	if s := out.String(); !strings.Contains(s, "MISSING") || !strings.Contains(s, "micromamba install -c conda-forge valkey-server") {
		t.Errorf("the output does not report the missing system:\n%s", s)
	}
}

func TestFailoverLatencyCountsFromDueTime(t *testing.T) {
	const ms = time.Millisecond
	broken := errors.New("broken")
	k := summarizeFailover([][]opSample{
		{ // Stalls for 300 ms, then catches up
			{due: 900 * ms, end: 901 * ms},
			{due: 1000 * ms, end: 1300 * ms},
			{due: 1100 * ms, end: 1301 * ms},
			{due: 2100 * ms, end: 2102 * ms},
		},
		{ // Fails twice, and succeeds 450 ms after its first attempt
			{due: 1050 * ms, end: 1051 * ms, err: broken},
			{due: 1250 * ms, end: 1251 * ms, err: broken},
			{due: 1450 * ms, end: 1500 * ms},
		},
	}, 1000*ms, 3000*ms)
	want := failoverResult{Before: 1, First: 300, Later: 2, GapBefore: 1, GapFirst: 450, GapLater: 2, FailedFirst: 2, Error: "broken"}
	if k != want {
		t.Errorf("got  %+v\nwant %+v", k, want)
	}
	k = summarizeFailover([][]opSample{{{due: 1200 * ms, end: 1300 * ms, err: broken}}}, 1000*ms, 3000*ms)
	if !k.GapOpen || k.GapFirst != 1800 {
		t.Errorf("client that never recovers: got %+v", k)
	}
}

func parseFlags(args []string) (*settings, error) {
	s := new(settings)
	return s, s.ParseFlags(flag.NewFlagSet("", flag.ContinueOnError), args)
}

func TestFlags(t *testing.T) {
	if _, err := parseFlags([]string{"--only", "unkai,etdc"}); err == nil {
		t.Error("an unknown system was accepted")
	}
	s, err := parseFlags([]string{"--rounds", "2", "--only", "unkai,valkey"})
	if err != nil || s.Rounds != 2 || s.Conns != 64 {
		t.Errorf("%+v, %v", s, err)
	}
}

// TestAllSystemsWork runs one short round of every available system.
func TestAllSystemsWork(t *testing.T) {
	if testing.Short() {
		t.Skip("builds and starts whole clusters: left out with -short")
	}
	t.Chdir("..")
	for _, p := range allPeers {
		t.Run(p.Name, func(t *testing.T) {
			var out bytes.Buffer
			args := []string{"--only", p.Name, "--rounds=1", "--duration=300ms", "--keys=100", "--after-kill=0", "--json", "--dir", t.TempDir()}
			err := harness.Run(t.Context(), "peers", new(settings), args, &out)
			if errors.Is(err, exec.ErrNotFound) {
				t.Skip(err)
			}
			var r report
			if err := cmp.Or(err, json.Unmarshal(out.Bytes(), &r)); err != nil {
				t.Fatal(err)
			}
			for _, ph := range phases {
				if l := ph.result(&r.Measured[0]); l.Won == 0 || l.Failed > 0 || l.ServerCPU == 0 {
					t.Errorf("%s: %+v", ph.name, l)
				}
			}
		})
	}
}
