// Command mutants measures how many random faults the gate's tests notice. It draws a sample of mutants from a seed,
// compiles them all into a copy of the module, and runs the tests with some of them enabled. It needs Linux.
//
//	go run ./internal/test/mutation/mutants -seed 1 -n 300 -state /var/tmp/mutants
//
// The same command resumes an interrupted run. docs/internals/TESTING.md describes the method.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"syscall"
)

type options struct {
	seed       uint64
	size       int
	stateDir   string
	workers    int
	suites     *regexp.Regexp
	again      *regexp.Regexp // nil unless the run repeats tests
	onlyReport bool
	exclusions map[string]string
}

func main() {
	opts := options{suites: regexp.MustCompile("")}
	flag.Uint64Var(&opts.seed, "seed", 1, "seed of the sample")
	flag.IntVar(&opts.size, "n", 100, "number of mutants in a new sample")
	flag.StringVar(&opts.stateDir, "state", "", "`directory` for results and binaries, outside the repository")
	flag.IntVar(&opts.workers, "workers", 2, "number of tests that run at a time")
	flag.BoolVar(&opts.onlyReport, "report", false, "print the results so far, and run no test")
	flag.Func("suites", "run only the suites that match this `regexp`", parseRegexp(&opts.suites))
	flag.Func("again", "run the tests that match this `regexp` again, without excluded mutants",
		parseRegexp(&opts.again))
	flag.Parse()
	if opts.stateDir == "" || opts.size < 1 || opts.workers < 1 || flag.NArg() > 0 {
		flag.Usage()
		os.Exit(2)
	}
	log.SetFlags(log.Ltime)
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, opts)
	stop()
	if err != nil {
		log.Fatal(err)
	}
}

func parseRegexp(target **regexp.Regexp) func(string) error {
	return func(text string) (err error) {
		*target, err = regexp.Compile(text)
		return err
	}
}

func run(ctx context.Context, opts options) error {
	exclusions, err := readExclusions(exclusionsFile)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("run this command in the repository's root: %w", err)
	}
	if err != nil {
		return err
	}
	opts.exclusions = exclusions
	stateDir, err := filepath.Abs(opts.stateDir)
	if err != nil {
		return err
	}
	sample, err := loadSample(stateDir, opts.seed)
	if err != nil {
		return err
	}
	if !opts.onlyReport {
		if err := judge(ctx, sample, opts); err != nil {
			return err
		}
	}
	if len(sample.Mutants) == 0 {
		return errors.New("this seed has no results yet; run the command without -report")
	}
	fmt.Print(sample.report(opts.exclusions))
	return nil
}

// judge runs the tests that the sample's survivors have not faced yet.
func judge(ctx context.Context, sample *sample, opts options) error {
	tree := filepath.Join(sample.dir, "tree")
	if err := copyModule(ctx, tree); err != nil {
		return err
	}
	sites, err := findSites(ctx, tree, scope)
	if err != nil {
		return err
	}
	if len(sample.Mutants) == 0 {
		if err := sample.draw(sites, opts.size); err != nil {
			return err
		}
	}
	if err := instrument(tree, sample.locate(sites)); err != nil {
		return err
	}
	suites, err := listSuites(ctx, tree)
	if err != nil {
		return err
	}
	for _, suite := range suites {
		if !opts.suites.MatchString(suite.name()) {
			continue
		}
		if err := runSuite(ctx, sample, suite, tree, opts); err != nil {
			return fmt.Errorf("%s: %w", suite.name(), err)
		}
	}
	return sample.save()
}
