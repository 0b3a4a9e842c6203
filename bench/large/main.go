// Large measures Unkai with more data than its cache holds. All keys are scattered, and all values
// are 1,000 random bytes. It runs only on Linux.
//
//	large compare   one node beside Kvrocks, and beside memcached with extstore
//	large grow      one node at 3 GB and at its full size, and its restart after kill -9
//	large expire    a steady stream of new keys with TTLs
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"

	"unkai/bench/internal/host"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:], os.Stdout)
	stop()
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "large:", err)
		os.Exit(1)
	}
}

// settings holds the command-line flags.
type settings struct {
	measure        func(context.Context, settings) (result, error)
	unkai, dir     string
	json           bool
	duration       time.Duration
	gigabytes      float64 // compare, grow
	only           string  // compare
	baseGigabytes  float64 // grow
	nodes, rate    int     // expire
	minTTL, maxTTL time.Duration
}

// result is the outcome of one benchmark. It is printed as JSON or as a table.
type result interface {
	printTable(printf func(format string, args ...any))
}

func parseFlags(args []string) (s settings, err error) {
	if len(args) == 0 {
		args = []string{""}
	}
	f := flag.NewFlagSet("large "+args[0], flag.ContinueOnError)
	f.StringVar(&s.unkai, "unkai", "", "path of the unkai binary; build it with CGO_ENABLED=0, as the packages are")
	f.StringVar(&s.dir, "dir", os.TempDir(), "parent of the data directories; must be on a disk")
	f.BoolVar(&s.json, "json", false, "print the results as JSON")
	var isValid func() bool
	switch args[0] {
	case "compare":
		f.Float64Var(&s.gigabytes, "gb", 10, "gigabytes of values")
		f.DurationVar(&s.duration, "duration", 30*time.Second, "total length of each load after the fill")
		f.StringVar(&s.only, "only", "unkai,kvrocks,extstore", "comma-separated systems to measure")
		s.measure, isValid = compareSystems, func() bool { return keysFor(s.gigabytes) > 0 }
	case "grow":
		f.Float64Var(&s.gigabytes, "gb", 32, "gigabytes of values at the end")
		f.Float64Var(&s.baseGigabytes, "base-gb", 3, "gigabytes of values at the first measurement")
		f.DurationVar(&s.duration, "duration", 20*time.Second, "length of each measurement of gets; the idle period is six times as long")
		s.measure, isValid = growNode, func() bool { return keysFor(s.baseGigabytes) > 1 && s.gigabytes > s.baseGigabytes }
	case "expire":
		f.IntVar(&s.nodes, "nodes", 1, "number of nodes: 1 or 3")
		f.IntVar(&s.rate, "rate", 5000, "new keys per second")
		f.DurationVar(&s.duration, "duration", 20*time.Minute, "how long to write")
		f.DurationVar(&s.minTTL, "min-ttl", time.Minute, "shortest TTL")
		f.DurationVar(&s.maxTTL, "max-ttl", 5*time.Minute, "longest TTL")
		s.measure, isValid = expireKeys, func() bool {
			return (s.nodes == 1 || s.nodes == 3) && s.rate > 0 && s.minTTL >= time.Second && s.maxTTL >= s.minTTL && s.duration > s.maxTTL
		}
	default:
		return s, errors.New("usage: large compare|grow|expire --unkai PATH [flags]")
	}
	if err := f.Parse(args[1:]); err != nil {
		return s, err
	}
	if s.unkai == "" {
		return s, errors.New("--unkai is required; build the binary with: CGO_ENABLED=0 go build -o /tmp/unkai ./cmd/unkai")
	}
	if f.NArg() > 0 || s.duration <= 0 || !isValid() {
		return s, fmt.Errorf("invalid arguments; see large %s --help", args[0])
	}
	return s, nil
}

// report is a result with the conditions under which it was measured.
type report struct {
	Command, Disk, LoadBefore string
	Result                    result
}

func run(ctx context.Context, args []string, out io.Writer) (err error) {
	s, err := parseFlags(args)
	if err != nil {
		return err
	}
	if s.dir, err = os.MkdirTemp(s.dir, "large-"); err != nil {
		return fmt.Errorf("create a data directory: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(s.dir)) }()
	r := report{Command: "go run ./large " + strings.Join(args, " "), LoadBefore: host.LoadAverage()}
	if r.Disk, err = host.DescribeDisk(s.dir); err != nil {
		return err
	}
	free, err := host.FreeSpace(s.dir)
	if err != nil {
		return err
	}
	if needed := 1.5 * s.gigabytes * float64(1+strings.Count(s.only, ",")); toGB(free) < needed {
		return fmt.Errorf("%.0f GB of disk space are needed, but %.0f GB are free: change --dir or --gb", needed, toGB(free))
	}
	if r.Result, err = s.measure(ctx, s); err != nil {
		return err
	}
	if s.json {
		return json.NewEncoder(out).Encode(r)
	}
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	printf := func(format string, args ...any) { _, _ = fmt.Fprintf(w, format, args...) } // Flush reports errors
	printf("%s\ndata on %s; load average before the run: %s\n\n", r.Command, r.Disk, r.LoadBefore)
	r.Result.printTable(printf)
	return w.Flush()
}

func logProgress(format string, args ...any) {
	fmt.Fprintf(os.Stderr, time.Now().Format(time.TimeOnly)+" "+format+"\n", args...)
}

func toGB(bytes int64) float64 { return float64(bytes) / 1e9 }

func toMB(bytes int64) float64 { return float64(bytes) / 1e6 }
