// Peers compares a three-node Unkai cluster with etcd, a NATS JetStream key-value bucket and Valkey.
// In each round, it starts each system on this machine, measures it under load, kills one node and
// stops it. It runs only on Linux.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"unkai/bench/internal/host"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	if errors.Is(err, flag.ErrHelp) {
		return
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "peers:", err)
		os.Exit(1)
	}
}

// settings holds the command-line flags.
type settings struct {
	workload
	rounds               int
	only, unkai, dir     string
	json, keep, ownConns bool
}

func parseFlags(args []string) (s settings, err error) {
	f := flag.NewFlagSet("peers", flag.ContinueOnError)
	f.IntVar(&s.rounds, "rounds", 3, "number of times to measure each system")
	f.DurationVar(&s.duration, "duration", 3*time.Second, "length of each measurement")
	f.DurationVar(&s.afterKill, "after-kill", 12*time.Second, "how long to measure after killing a node; 0 skips the kill")
	f.IntVar(&s.connections, "connections", 64, "number of concurrent clients, spread over all nodes")
	f.IntVar(&s.keys, "keys", 5000, "keys that reads and writes choose from")
	f.StringVar(&s.only, "only", "", "comma-separated systems to compare: "+strings.Join(systemNames(), ","))
	f.StringVar(&s.unkai, "unkai", "", "path of the unkai binary; by default it is built from the parent directory")
	f.StringVar(&s.dir, "dir", os.TempDir(), "parent of the data directories; must be on a disk")
	f.BoolVar(&s.ownConns, "own-connections", false, "give each etcd and NATS client its own connection, which is slower")
	f.BoolVar(&s.json, "json", false, "print everything that was measured as JSON")
	f.BoolVar(&s.keep, "keep", false, "keep data and logs")
	if err := f.Parse(args); err != nil {
		return s, err
	}
	if f.NArg() > 0 || s.rounds < 1 || s.duration <= 0 || s.connections < numNodes || s.keys < 1 {
		return s, errors.New("expected no arguments, a positive duration, and at least 1 round, 3 connections and 1 key")
	}
	for _, name := range splitCommas(s.only) {
		if !slices.Contains(systemNames(), name) {
			return s, fmt.Errorf("--only: unknown system %q: choose from %s", name, strings.Join(systemNames(), ", "))
		}
	}
	return s, nil
}

func splitCommas(s string) []string {
	return strings.FieldsFunc(s, func(r rune) bool { return r == ',' })
}

func run(ctx context.Context, args []string) (err error) {
	s, err := parseFlags(args)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp(s.dir, "peers-")
	if err != nil {
		return fmt.Errorf("create a data directory: %w", err)
	}
	defer func() {
		if !s.keep {
			err = errors.Join(err, os.RemoveAll(dir))
		}
	}()
	disk, err := host.DescribeDisk(dir)
	if err != nil {
		return err
	}
	rep := report{Command: "go run ./peers " + strings.Join(args, " "), Disk: disk, LoadBefore: host.LoadAverage()}
	available, err := prepareSystems(ctx, s, filepath.Join(dir, "bin"), &rep)
	if err != nil {
		return err
	}
	for round := range s.rounds {
		for turn := range available {
			// Rotate the order in each round.
			c := available[(round+turn)%len(available)]
			fmt.Fprintf(os.Stderr, "round %d of %d: %s\n", round+1, s.rounds, c.name)
			m, err := s.measureSystem(ctx, c, filepath.Join(dir, fmt.Sprintf("%d-%s", round+1, c.name)), round)
			if err != nil {
				return fmt.Errorf("%s: %w", c.name, err)
			}
			m.Round = round + 1
			rep.Measured = append(rep.Measured, m)
		}
	}
	rep.LoadAfter = host.LoadAverage()
	rep.computeRatios()
	if s.json {
		out := json.NewEncoder(os.Stdout)
		out.SetIndent("", "  ")
		return out.Encode(rep)
	}
	return rep.printTables(os.Stdout)
}

// prepareSystems finds or builds each system's program. A missing system is added to the report, or
// is an error if --only lists it.
func prepareSystems(ctx context.Context, s settings, bin string, rep *report) (available []systemSpec, err error) {
	if err := os.Mkdir(bin, 0o755); err != nil {
		return nil, fmt.Errorf("create a directory for programs: %w", err)
	}
	wanted := splitCommas(s.only)
	for _, c := range allSystems() {
		if len(wanted) > 0 && !slices.Contains(wanted, c.name) || len(wanted) == 0 && c.optional {
			continue
		}
		c.program, err = c.find(ctx, bin, s)
		switch {
		case err == nil:
			available = append(available, c)
			rep.Systems = append(rep.Systems, systemInfo{Name: c.name, Version: host.ProgramVersion(ctx, c.program), Writes: c.writes, Reads: c.reads})
		case len(wanted) > 0:
			return nil, fmt.Errorf("%s is missing: %w\nget it: %s", c.name, err, c.installHint)
		default:
			rep.Missing = append(rep.Missing, missingSystem{Name: c.name, Why: err.Error(), Get: c.installHint})
			fmt.Fprintf(os.Stderr, "%s is MISSING: %v; get it: %s\n", c.name, err, c.installHint)
		}
	}
	return available, nil
}
