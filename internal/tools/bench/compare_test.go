package bench

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"unkai/internal/test/testenv"
)

// fakeServerSpec runs the test binary as a server.
func fakeServerSpec(name string) ServerSpec {
	return ServerSpec{Name: name, Command: func(p ServerConfig) []string {
		return []string{os.Args[0], fakeCommand, p.Listen}
	}}
}

func smallComparison(t *testing.T) *Comparison {
	c := &Comparison{
		Baseline:   fakeServerSpec("memcached"),
		Candidates: []ServerSpec{fakeServerSpec("memory"), fakeServerSpec("disk")},
		Scenarios: []Scenario{
			{Name: "a", Connections: 2, Pipeline: 1, ReadPercent: 90, Targets: map[string]Target{
				"memory": {MinThroughput: 1e6, MaxP99: 1e6}, "disk": {MinThroughput: 1e-6}, // Extreme targets make the result independent of machine load
			}},
			{Name: "b", Connections: 2, Pipeline: 4, ReadPercent: 0},
		},
		Rounds:   2,
		Workload: DefaultWorkload(),
		Dir:      t.TempDir(),
	}
	c.Workload.Keys, c.Workload.Operations, c.Workload.Duration, c.Workload.WarmUp = 100, 2000, 0, 10*time.Millisecond
	return c
}

func TestCompare(t *testing.T) {
	testenv.SkipIfShortUnlessRace(t)
	c := smallComparison(t)
	var log []string
	c.Log = func(line string) { log = append(log, line) }
	r, err := c.Run(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var order []string
	for _, m := range r.Measurements {
		if m.Operations == 0 || m.Throughput <= 0 || m.P50 <= 0 || m.P99 < m.P50 || m.Version != "fake-unkai-9" {
			t.Errorf("%+v", m)
		}
		order = append(order, m.Server)
	}
	const twoRounds = "memcached memory disk disk memory memcached"
	if got := strings.Join(order, " "); got != twoRounds+" "+twoRounds {
		t.Errorf("the order was %s", got)
	}
	if len(log) != 2+12 {
		t.Errorf("%d lines of log, want one for each scenario and measurement", len(log))
	}
	targetsMet := map[string]bool{}
	for _, a := range r.Ratios {
		if a.TargetMet != nil {
			targetsMet[a.Scenario+" "+a.Server+" "+a.Metric+" "+a.Target] = *a.TargetMet
		}
	}
	want := map[string]bool{"a memory throughput ≥ 1000000.00": false, "a memory p99 ≤ 1000000.00": true, "a disk throughput ≥ 0.00": true}
	for k, v := range want {
		if got, ok := targetsMet[k]; !ok || got != v {
			t.Errorf("%s: %v %v", k, got, ok)
		}
	}
	if len(targetsMet) != len(want) {
		t.Errorf("targets met: %v", targetsMet)
	}
	if _, err := json.Marshal(r); err != nil {
		t.Error(err)
	}
	if out := r.Text(); !strings.Contains(out, "≥ 1000000.00") || !strings.Contains(out, "missed") {
		t.Error(out)
	}
	if left, err := filepath.Glob(filepath.Join(c.Dir, "*")); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v %v", left, err)
	}
}

func TestCompareStopsWhenInterrupted(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	c := smallComparison(t)
	c.Workload.Duration, c.Workload.Operations = time.Hour, 0
	c.Workload.OnProgress = func(Progress) { cancel() }
	if _, err := c.Run(ctx); !errors.Is(err, context.Canceled) {
		t.Fatalf("got %v", err)
	}
	if left, err := filepath.Glob(filepath.Join(c.Dir, "*")); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v %v", left, err)
	}
}

func TestCompareReportsServerStartFailure(t *testing.T) {
	c := smallComparison(t)
	c.Candidates = []ServerSpec{{Name: "memory", Command: func(p ServerConfig) []string {
		return []string{os.Args[0], fakeCommand, "not an address"}
	}}}
	_, err := c.Run(t.Context())
	if err == nil || !strings.Contains(err.Error(), "a, memory, round 1: memory exited unexpectedly (exit status 1)") ||
		!strings.Contains(err.Error(), "missing port") {
		t.Fatalf("got %v", err)
	}
}

func TestCompareReportsMissingBinary(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	if _, err := FindMemcached(); err == nil || !strings.Contains(err.Error(), "apt-get install memcached") {
		t.Fatalf("got %v", err)
	}
	c := smallComparison(t)
	c.Candidates = []ServerSpec{UnkaiSpec(filepath.Join(t.TempDir(), "unkai"), "disk")}
	if _, err := c.Run(t.Context()); !errors.Is(err, os.ErrNotExist) {
		t.Fatalf("got %v", err)
	}
}

func TestFindScenarios(t *testing.T) {
	if all, err := FindScenarios(nil); err != nil || len(all) != 3 {
		t.Errorf("%d scenarios, %v", len(all), err)
	}
	if one, err := FindScenarios([]string{"sets"}); err != nil || len(one) != 1 || one[0].Connections != 256 {
		t.Errorf("%+v, %v", one, err)
	}
	if _, err := FindScenarios([]string{"set"}); err == nil || !strings.Contains(err.Error(), "choose from unpipelined, pipelined, sets") {
		t.Errorf("got %v", err)
	}
}
