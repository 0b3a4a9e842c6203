package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// runTimeout ends a run whose virtual clock has stopped, for example because a goroutine spins.
const runTimeout = 30 * time.Minute

// callgrindFlags fix the simulated caches, which would otherwise follow the host. The last level has the size
// of a core's own cache, because a server shares the one behind it with other processes.
var callgrindFlags = []string{
	"--tool=callgrind", "--instr-atstart=no", "--collect-systime=yes",
	"--cache-sim=yes", "--I1=32768,8,64", "--D1=32768,8,64", "--LL=2097152,16,64",
}

// measure runs a load under callgrind, and returns its counts per request. Callgrind writes its profile to
// dir/LOAD.callgrind.
func measure(binary, dir, load string, nodes int) (_ counts, err error) {
	// Unlike those of os.MkdirTemp, this name has a fixed length. The length affects the heap's layout.
	data := filepath.Join(os.TempDir(), fmt.Sprintf("unkai-cost-%016x", rand.Uint64()))
	if err := os.Mkdir(data, 0o700); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(data)) }()
	ctx, cancel := context.WithTimeout(context.Background(), runTimeout)
	defer cancel()
	profilePath := filepath.Join(dir, load+".callgrind")
	cmd := exec.CommandContext(ctx, "valgrind", callgrindFlags...)
	cmd.Args = append(cmd.Args, "--callgrind-out-file="+profilePath,
		binary, "-dir", data, "-load", load, "-nodes", strconv.Itoa(nodes))
	// One garbage collection more or less would outweigh most changes. The allocations stand for its cost.
	cmd.Env = []string{"GOGC=off", "GOMAXPROCS=1", "GODEBUG=asyncpreemptoff=1"}
	if out, err := cmd.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("valgrind: %w\n%s", err, out)
	}

	profile, err := os.ReadFile(profilePath)
	if err != nil {
		return nil, err
	}
	totals, err := parseEvents(string(profile))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", profilePath, err)
	}
	text, err := os.ReadFile(filepath.Join(data, "counts.json"))
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(text, &totals); err != nil {
		return nil, err
	}
	return perRequest(totals), nil
}

var (
	eventsLine = regexp.MustCompile(`(?m)^events: (.*)$`)
	totalsLine = regexp.MustCompile(`(?m)^totals: (.*)$`)
)

// parseEvents returns the total of each event in a profile of callgrind. The profile omits trailing zeros.
func parseEvents(profile string) (map[string]float64, error) {
	events, totals := eventsLine.FindStringSubmatch(profile), totalsLine.FindStringSubmatch(profile)
	if events == nil || totals == nil {
		return nil, errors.New("the profile has no totals")
	}
	names, numbers := strings.Fields(events[1]), strings.Fields(totals[1])
	out := map[string]float64{}
	for i := range min(len(names), len(numbers)) {
		total, err := strconv.ParseFloat(numbers[i], 64)
		if err != nil {
			return nil, err
		}
		out[names[i]] = total
	}
	if out["Ir"] == 0 {
		return nil, errors.New("callgrind counted no instructions")
	}
	return out, nil
}

// perRequest derives the counts from the events of callgrind and the totals of the cluster program.
//
// Only data cache misses count. Instruction cache misses depend on where the linker puts each function, so a change
// to unrelated code can raise them by more than half.
func perRequest(totals map[string]float64) counts {
	c := counts{
		"instructions":    totals["Ir"],
		"l1_misses":       totals["D1mr"] + totals["D1mw"],
		"l2_misses":       totals["DLmr"] + totals["DLmw"],
		"allocations":     totals["allocations"],
		"allocated_bytes": totals["allocated_bytes"],
		"messages":        totals["messages"],
		"system_calls":    totals["sysCount"] - totals["client_calls"],
		"peer_bytes":      totals["peer_bytes"],
		"disk_bytes":      totals["disk_bytes"],
	}
	for name, total := range c {
		c[name] = math.Round(100*total/totals["requests"]) / 100
	}
	return c
}
