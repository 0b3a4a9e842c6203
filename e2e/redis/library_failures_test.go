package redis

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
	itemcommand "unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/admission"
	"unkai/internal/server/frontend"
	"unkai/internal/server/memcache"
	"unkai/internal/server/redis"
	"unkai/internal/server/redis/script"
	"unkai/internal/telemetry/activity"
	"unkai/internal/test/frontendtest"
	"unkai/internal/test/testenv"
	"unkai/internal/test/topologytest"
)

var updateOutcomes = flag.Bool("update-outcomes", false, "rewrite the tables in testdata/failures")

// storeFault is a way in which the data path fails. The zero value is none.
type storeFault struct {
	err         error
	writeStatus kv.Status
}

type diskFullError struct{}

func (diskFullError) Error() string        { return "the disk is full" }
func (diskFullError) MemcacheText() string { return "out of memory storing object" }

// faultyStore replaces the data path behind the real protocol servers, so that every request fails in
// the same way.
type faultyStore struct {
	mu    sync.Mutex
	fault storeFault
	items map[string]kv.Item
	cas   uint64
}

func (s *faultyStore) setFault(fault storeFault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fault = fault
}

func (s *faultyStore) Do(b *kv.Batch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	op, res := &b.Ops[len(b.Results)], kv.Result{Status: s.fault.writeStatus, Err: s.fault.err}
	needsNoSpace := op.Kind == kv.Get || op.Kind == kv.Touch || op.Kind == kv.Delete
	if res.Err == nil || needsNoSpace && errors.Is(res.Err, diskFullError{}) {
		s.cas++
		item := s.items[string(op.Key)]
		res = kv.Result{}
		itemcommand.Env{Now: time.Now().UnixMilli(), CAS: s.cas, MaxValueLen: 1 << 20}.ApplyInPlace(&item, op, &res, nil)
		item.Value = bytes.Clone(item.Value)
		s.items[string(op.Key)] = item
	} else if op.Kind == kv.Get {
		res.Status = kv.Failed
	}
	b.Results = append(b.Results, res)
}

// serve returns the addresses of the Redis port and the memcached port.
func (s *faultyStore) serve(t *testing.T) (addrs []string) {
	top := *topologytest.New(topologytest.Shape{ClusterID: 1, Nodes: 1})
	front := frontendtest.New(frontend.Config{
		Handler:     s,
		Stats:       func(string) ([]frontend.Stat, bool) { return nil, true },
		Now:         func() int64 { return time.Now().UnixMilli() },
		Log:         slog.New(slog.DiscardHandler),
		MaxConns:    1000,
		MaxValueLen: 1 << 20,
	})
	t.Cleanup(func() {
		if err := front.Shutdown(context.Background()); err != nil {
			t.Error(err)
		}
	})
	redisServer := redis.New(front, redis.Config{
		SlowLog:   new(activity.SlowLog),
		NonAtomic: true, Scripts: script.NewEngine(),
		Topology: func() *topology.View { return &top.View },
		Timeout:  harness.WaitTimeout,
	})
	for _, protocol := range []func(*frontend.Conn) frontend.Protocol{redisServer.NewConn, memcache.New(front)} {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		addrs = append(addrs, ln.Addr().String())
		go func() { _ = front.Serve(ln, protocol) }() // Clients notice a failure
	}
	return addrs
}

// runLibraryCalls runs a program that prints "NAME: OUTCOME" for each call of a library. The outcome is
// true if the call appears to work, error if the library raises an error, and otherwise false.
func runLibraryCalls(t *testing.T, program, addrs []string) (names, outcomes []string) {
	host, redisPort, _ := strings.Cut(addrs[0], ":")
	_, memcachedPort, _ := strings.Cut(addrs[1], ":")
	ctx, cancel := context.WithTimeout(t.Context(), 2*harness.WaitTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, program[0], slices.Concat(program[1:], []string{host, redisPort, memcachedPort})...)
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v (.ci/run full tools installs the libraries)\n%s", err, out)
	}
	for line := range strings.Lines(string(out)) {
		name, outcome, _ := strings.Cut(strings.TrimSpace(line), ": ")
		names = append(names, name)
		outcomes = append(outcomes, outcome)
	}
	return names, outcomes
}

// The tables in testdata/failures record what an application sees. The manual lists the libraries that
// hide a failure.
func TestLibrariesReportFailures(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	harness.UseGlobalNodeModules(t)
	for name, program := range map[string][]string{
		"go":     {"go", "run", "-C", "testdata/go", "./calls"},
		"node":   {"node", "testdata/failures/calls.js"},
		"perl":   {"perl", "testdata/failures/calls.pl"},
		"php":    {"php", "testdata/failures/calls.php"},
		"python": {"/usr/bin/python3", "testdata/failures/calls.py"},
		"ruby":   {"ruby", "testdata/failures/calls.rb"},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.RequireProgram(t, program[0], name)
			checkLibraryOutcomes(t, name, program)
		})
	}
	t.Run("current-python", func(t *testing.T) {
		checkLibraryOutcomes(t, "current-python", []string{requireCurrentPython(t), "testdata/failures/calls.py"})
	})
}

func checkLibraryOutcomes(t *testing.T, name string, program []string) {
	store := &faultyStore{items: map[string]kv.Item{}}
	addrs := store.serve(t)
	names, healthy := runLibraryCalls(t, program, addrs)
	if i := slices.IndexFunc(healthy, func(outcome string) bool { return outcome != "true" }); i >= 0 {
		t.Fatalf("%s: got %s without a fault", names[i], healthy[i])
	}
	var columns [][]string
	for _, fault := range []storeFault{
		{errors.New("no quorum"), kv.InDoubt},
		{admission.ErrOverloaded, kv.Failed},
		{diskFullError{}, kv.Failed},
	} {
		store.setFault(fault)
		_, outcomes := runLibraryCalls(t, program, addrs)
		if len(outcomes) != len(names) {
			t.Fatalf("%v: got %d outcomes for %d calls", fault.err, len(outcomes), len(names))
		}
		columns = append(columns, outcomes)
	}
	const row = "%-10s %-10s %-10s %s\n"
	table := fmt.Appendf(nil, row, "no quorum", "overload", "full disk", "call")
	for i, call := range names {
		table = fmt.Appendf(table, row, columns[0][i], columns[1][i], columns[2][i], call)
	}
	path := filepath.Join("testdata/failures", name+".txt")
	if *updateOutcomes {
		if err := os.WriteFile(path, table, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if want, err := os.ReadFile(path); err != nil || !bytes.Equal(table, want) {
		t.Errorf("the outcomes differ from %s (%v); update the manual and pass -update-outcomes:\n%s", path, err, table)
	}
}
