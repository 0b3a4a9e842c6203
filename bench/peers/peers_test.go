package main

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai/bench/internal/host"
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
	if v := got.targetStatus(); v != "≥ 4: MISSED" {
		t.Errorf("targetStatus() = %q", v)
	}
	got.Median = 4
	if v := got.targetStatus(); v != "≥ 4: met" {
		t.Errorf("targetStatus() = %q", v)
	}
	if slices.ContainsFunc(r.Ratios, func(x ratio) bool { return x.Peer != "etcd" }) {
		t.Errorf("got ratios for a system that did not run: %+v", r.Ratios)
	}
}

func TestMissingSystemsAreReported(t *testing.T) {
	var out bytes.Buffer
	r := report{Missing: []missingSystem{{Name: "valkey", Why: "not installed", Get: "micromamba install -c conda-forge valkey-server"}}}
	if err := r.printTables(&out); err != nil {
		t.Fatal(err)
	}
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

// flakyClient wins every second compare-and-swap and fails every tenth.
type flakyClient struct {
	client
	n int
}

var errFlaky = errors.New("wobbly")

func (w *flakyClient) compareAndSwap(string, []byte) (bool, error) {
	if w.n++; w.n%10 == 0 {
		return false, errFlaky
	}
	time.Sleep(10 * time.Microsecond)
	return w.n%2 == 0, nil
}

func TestOnlySuccessfulOperationsAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &flakyClient{}
		l, err := workload{keys: 1}.runPhase(t.Context(), []client{w}, &host.Group{}, func(c client, _ int, _ *rand.Rand, v []byte) (bool, error) {
			return c.compareAndSwap("", v)
		}, 20*time.Millisecond)
		if err != nil {
			t.Fatal(err)
		}
		if l.Failed != w.n/10 || l.Won != w.n/2-l.Failed || l.Lost != w.n-w.n/2 || l.Error != errFlaky.Error() {
			t.Errorf("of %d: %+v", w.n, l)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := (workload{}).runPhase(ctx, nil, &host.Group{}, nil, time.Second); err == nil {
			t.Error("a canceled phase returned no error")
		}
	})
}

func TestFlags(t *testing.T) {
	if _, err := parseFlags([]string{"--only", "unkai,etdc"}); err == nil {
		t.Error("an unknown system was accepted")
	}
	s, err := parseFlags([]string{"--rounds", "2", "--only", "unkai,valkey"})
	if err != nil || s.rounds != 2 || s.connections != 64 {
		t.Errorf("%+v, %v", s, err)
	}
}

// TestAllSystemsWork runs one short round of every available system.
func TestAllSystemsWork(t *testing.T) {
	if testing.Short() {
		t.Skip("builds and starts whole clusters: left out with -short")
	}
	s, err := parseFlags([]string{"--duration", "300ms", "--keys", "100", "--dir", t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	bin := t.TempDir()
	for _, c := range allSystems() {
		t.Run(c.name, func(t *testing.T) {
			if c.program, err = c.find(t.Context(), bin, s); err != nil {
				t.Skipf("%v; get it: %s", err, c.installHint)
			}
			s.afterKill = 0
			m, err := s.measureSystem(t.Context(), c, t.TempDir()+"/data", 0)
			if err != nil {
				t.Fatal(err)
			}
			for _, ph := range phases {
				if l := ph.result(m); l.Won == 0 || l.Failed > 0 || l.ServerCPU == 0 {
					t.Errorf("%s: %+v", ph.name, l)
				}
			}
		})
	}
}
