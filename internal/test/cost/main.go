// Command cost counts what a request costs: instructions, simulated cache misses, allocations, messages,
// system calls and bytes. It runs whole nodes on a fixed schedule under valgrind, so the counts do not depend
// on the load of the machine. It needs Linux on amd64. docs/internals/TESTING.md explains its use.
//
//	go run ./internal/test/cost --check internal/test/cost/recorded.json
//
// One process runs all nodes with the disk store, over loopback TCP and real files. Callgrind counts the
// instructions and system calls, and simulates two levels of CPU cache. Timers and the sizes of batches would
// follow the speed of the machine, so four things fix the schedule:
//
//   - With Go's build tag faketime, the clock advances only when no goroutine can run and no socket is ready.
//   - A build overlay removes the runtime's monitor thread and fixes its random seed, so one thread runs without
//     preemption.
//   - Requests come in waves, in which each connection sends one. The clients check every response.
//   - Garbage collection and the heap profile are off, because one collection would outweigh most changes. The
//     allocations are counted instead.
//
// Callgrind is slow, so a run has few requests. The buckets are therefore few and the memtables small, so that it
// still includes flushes and purges of a usual size. The overlay also lowers the sampling of hot keys to its steady
// rate. Runs of locks and limiters continue until the nodes have removed every key.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
)

var allLoads = []string{"gets", "sets", "sessions", "locks", "limiters", "mgets", "hgets", "hincrbys", "scripts"}

// options are the flags.
type options struct {
	loads             string
	nodes             int
	check, save, keep string
}

func main() {
	var o options
	flag.StringVar(&o.loads, "loads", strings.Join(allLoads, ","), "comma-separated loads")
	flag.IntVar(&o.nodes, "nodes", 3, "number of nodes")
	flag.StringVar(&o.check, "check", "", "compare with the counts in this file, and fail if one has risen")
	flag.StringVar(&o.save, "save", "", "write the counts to this file")
	flag.StringVar(&o.keep, "keep", "", "keep the measured program and the profiles in this directory")
	flag.Parse()
	if err := run(o); err != nil {
		fmt.Fprintln(os.Stderr, "cost:", err)
		os.Exit(1)
	}
}

func run(o options) (err error) {
	loads := strings.Split(o.loads, ",")
	for _, load := range loads {
		if !slices.Contains(allLoads, load) {
			return fmt.Errorf("unknown load %q: must be one of %s", load, strings.Join(allLoads, ", "))
		}
	}
	if o.nodes < 1 || flag.NArg() > 0 {
		return errors.New("expected at least 1 node and no arguments")
	}
	if _, err := exec.LookPath("valgrind"); err != nil {
		return fmt.Errorf("install valgrind: %w", err)
	}
	var recorded record
	if o.check != "" {
		if recorded, err = readRecord(o.check); err != nil {
			return err
		}
	}

	measured, err := measureAll(o, loads)
	if err != nil {
		return err
	}
	fmt.Printf("The compiler was %s.\n\n", runtime.Version())
	fmt.Print(measured.formatTable(loads, recorded))
	if o.save != "" {
		if err := measured.write(o.save); err != nil {
			return err
		}
	}
	if rises := measured.findRises(recorded); o.check != "" && len(rises) > 0 {
		return fmt.Errorf("requests cost more than recorded:\n  %s\n"+
			"Remove the added work, or run with --save %s and give the reason in the commit",
			strings.Join(rises, "\n  "), o.check)
	}
	return nil
}

func measureAll(o options, loads []string) (_ record, err error) {
	dir, err := os.MkdirTemp("", "unkai-cost-")
	if err != nil {
		return nil, err
	}
	defer func(temporary string) { err = errors.Join(err, os.RemoveAll(temporary)) }(dir)
	if o.keep != "" {
		if dir, err = filepath.Abs(o.keep); err != nil {
			return nil, err
		}
		if err := os.MkdirAll(dir, 0o750); err != nil {
			return nil, err
		}
	}
	fmt.Fprintln(os.Stderr, "building")
	binary, err := buildCluster(dir)
	if err != nil {
		return nil, err
	}
	measured := record{}
	for i, load := range loads {
		fmt.Fprintf(os.Stderr, "counting %s (%d of %d)\n", load, i+1, len(loads))
		if measured[load], err = measure(binary, dir, load, o.nodes); err != nil {
			return nil, fmt.Errorf("%s: %w", load, err)
		}
	}
	return measured, nil
}
