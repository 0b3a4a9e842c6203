package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"
)

// A build is one of the ways in which the gate compiles and runs a package's tests.
type build string

const (
	plain  build = ""
	seeded build = "seeded" // the section worlds
	raced  build = "race"   // the section race; it runs only for removed locks
)

// A suite is a test binary.
type suite struct {
	dir   string // relative to the module
	build build
	// isNear is true for the tests of the mutated packages. They kill most mutants, so it pays to measure each test
	// first and to start with the cheapest.
	isNear bool
}

func (s suite) name() string {
	return strings.TrimSuffix(strings.TrimPrefix(s.dir, "internal/")+":"+string(s.build), ":")
}

// farSuites run after the tests of the mutated packages, roughly in the order of their cost per kill.
var farSuites = []suite{
	{dir: "internal/test/hostile"},
	{dir: "internal/test/integration"},
	{dir: "internal/cli"},
	{dir: "internal/test/sim", build: seeded},
	{dir: "e2e/recovery"},
	{dir: "internal/cluster/controller"},
	{dir: "internal/cluster/manager"},
	{dir: "internal/cluster/jobs"},
	{dir: "internal/cluster/membership"},
	{dir: "internal/cluster/join"},
	{dir: "internal/datapath/router"},
	{dir: "internal/node/status"},
	{dir: "internal/query/listing"},
	{dir: "internal/query/indexes"},
	{dir: "internal/tools/restore"},
}

// listSuites returns the suites in the order in which they run. A package follows its dependencies.
func listSuites(ctx context.Context, tree string) ([]suite, error) {
	const format = "{{if and (not .DepOnly) (or .TestGoFiles .XTestGoFiles)}}{{.ImportPath}}{{end}}"
	listing, err := runGo(ctx, tree, append([]string{"list", "-deps", "-f", format}, scope...)...)
	if err != nil {
		return nil, err
	}
	var near, races []suite
	for path := range strings.FieldsSeq(listing) {
		dir := strings.TrimPrefix(path, "unkai/")
		near = append(near, suite{dir: dir, isNear: true})
		races = append(races, suite{dir: dir, build: raced})
	}
	return slices.Concat(near, farSuites, races), nil
}

// compile builds the suite's binary.
func (s suite) compile(ctx context.Context, tree string) (binary, error) {
	out := filepath.Dir(tree)
	b := binary{
		path: filepath.Join(out, "bin", strings.ReplaceAll(s.name(), "/", "-")+".test"),
		dir:  filepath.Join(tree, s.dir),
	}
	args := []string{"test", "-c", "-ldflags=-s -w", "-o", b.path}
	switch {
	case s.build == raced:
		args = append(args, "-race")
		b.args = []string{"-test.short"}
	case s.build == seeded:
		if _, err := runGo(ctx, tree, "run", "./internal/test/sim/seeded", out); err != nil {
			return b, err
		}
		args = append(args, "-tags", "invariants", "-overlay", filepath.Join(out, "overlay.json"))
		b.args = []string{"-from", "1"}
	case s.usesProcesses():
		server := filepath.Join(out, "bin", "unkai")
		if _, err := runGo(ctx, tree, "build", "-o", server, "./cmd/unkai"); err != nil {
			return b, err
		}
		b.env = []string{"UNKAI_E2E_BINARY=" + server}
	}
	_, err := runGo(ctx, tree, append(args, "./"+s.dir)...)
	return b, err
}

func (s suite) usesProcesses() bool { return strings.HasPrefix(s.dir, "e2e/") }

// runSuite runs the unfinished tests of a suite against the survivors.
func runSuite(ctx context.Context, sample *sample, s suite, tree string, opts options) error {
	applies := func(_ int, m mutant) bool {
		if opts.again != nil && opts.exclusions[m.ID] != "" {
			return false // It cannot be killed, but could hide another mutant
		}
		return s.build != raced || m.Operator == removeLock && filepath.Dir(m.File) == s.dir
	}
	if len(sample.survivors(applies)) == 0 {
		return nil
	}
	b, err := s.compile(ctx, tree)
	if err != nil {
		return err
	}
	searches, err := listSearches(ctx, sample, s, b, opts)
	if err != nil {
		return err
	}
	log.Printf("%s: %d tests, %d survivors", s.name(), len(searches), len(sample.survivors(applies)))
	workers := opts.workers
	if s.usesProcesses() {
		workers = 1 // The harness runs one test binary at a time
	}
	if s.isNear {
		if err := forEach(ctx, searches, workers, (*search).measure); err != nil {
			return err
		}
	}
	slices.SortStableFunc(searches, func(a, b *search) int {
		costA, _ := sample.costOf(a.key(a.test))
		costB, _ := sample.costOf(b.key(b.test))
		return cmp.Compare(costA.CPU, costB.CPU)
	})
	return forEach(ctx, searches, workers, func(one *search, ctx context.Context) error {
		if err := one.killAll(ctx, sample.survivors(applies)); err != nil {
			return err
		}
		sample.update(func() { sample.Finished[one.key(one.test)] = true })
		return sample.save()
	})
}

// listSearches returns a search for each test of a binary that has to run.
func listSearches(ctx context.Context, sample *sample, s suite, b binary, opts options) ([]*search, error) {
	list := exec.CommandContext(ctx, b.path, "-test.list", "^(Test|Fuzz)")
	list.Dir, list.Env = b.dir, b.environment()
	names, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("list the tests: %w", err)
	}
	var searches []*search
	for test := range strings.FieldsSeq(string(names)) {
		one := &search{sample: sample, suite: s.name(), test: test, run: b.run}
		isDue := !sample.Finished[one.key(test)]
		if opts.again != nil {
			isDue = opts.again.MatchString(test)
		}
		// The tests of planted bugs check other tests, and compile their own binaries.
		if isDue && !strings.Contains(test, "PlantedBug") {
			delete(sample.Unusable, one.key(test))
			if opts.again != nil {
				delete(sample.Costs, one.key(test))
			}
			searches = append(searches, one)
		}
	}
	return searches, nil
}

func forEach(ctx context.Context, searches []*search, workers int, do func(*search, context.Context) error) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(workers)
	for _, one := range searches {
		group.Go(func() error { return do(one, ctx) })
	}
	return group.Wait()
}
