// Package harness holds what the benchmark programs share: their common flags, the servers'
// executables and directories, alternating rounds, and the output as Markdown or JSON.
package harness

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"iter"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"unkai/bench/internal/system"
)

// Benchmark is one benchmark program.
type Benchmark interface {
	// ParseFlags adds the program's flags to f, parses args and checks the values.
	ParseFlags(f *flag.FlagSet, args []string) error
	// Measure runs the benchmark. It may return a partial report with an error.
	Measure(context.Context, *Env) (Report, error)
}

// Report is the result of a Benchmark. With --json, its exported fields are printed instead.
type Report interface{ Print(*Markdown) }

// Conditions describes how a Report was measured.
type Conditions struct {
	Command    string
	Disk       string
	LoadBefore string
}

// Env is the environment of a running benchmark. It owns the servers.
type Env struct {
	Conditions
	Dir string // A temporary directory

	unkai     string
	keep      bool
	syncDelay time.Duration
	servers   []*system.Server
}

// Main runs the benchmark in the directory name, and exits if it fails.
func Main(name string, b Benchmark) { MainWithArgs(name, b, os.Args[1:]) }

// MainWithArgs is Main for a subcommand, whose arguments are args.
func MainWithArgs(name string, b Benchmark, args []string) {
	log.SetFlags(log.Ltime)
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := Run(ctx, name, b, args, os.Stdout)
	stop()
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		log.Fatalf("%s: %v", name, err)
	}
}

// Run runs a benchmark with the command-line arguments args, and prints its report to out.
func Run(ctx context.Context, name string, b Benchmark, args []string, out io.Writer) (err error) {
	e := &Env{Command: "go run ./" + name + " " + strings.Join(args, " "), LoadBefore: LoadAverage()}
	f := flag.NewFlagSet(name, flag.ContinueOnError)
	f.StringVar(&e.unkai, "unkai", "", "path of the unkai binary; by default it is built from the checkout")
	f.StringVar(&e.Dir, "dir", os.TempDir(), "parent of the data directories; must be on a disk")
	f.BoolVar(&e.keep, "keep", false, "keep data and logs")
	f.DurationVar(&e.syncDelay, "fsync-delay", 0, "add this delay to each fsync of every system; needs strace")
	asJSON := f.Bool("json", false, "print the results as JSON")
	if err := b.ParseFlags(f, args); err != nil {
		return err
	}
	if f.NArg() > 0 {
		return fmt.Errorf("unexpected argument %q", f.Arg(0))
	}
	if e.syncDelay < 0 {
		return errors.New("--fsync-delay must not be negative")
	}
	if e.Disk, err = describeDisk(e.Dir); err != nil {
		return err
	}
	if e.Dir, err = filepath.Abs(e.Dir); err != nil {
		return err
	}
	if e.Dir, err = os.MkdirTemp(e.Dir, strings.ReplaceAll(name, " ", "-")+"-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, e.StopServers(), e.remove(e.Dir)) }()
	report, err := b.Measure(ctx, e)
	if report == nil {
		return err
	}
	if *asJSON {
		return errors.Join(err, json.NewEncoder(out).Encode(report))
	}
	var m Markdown
	m.Text("`%s`\n\nData on %s. Load average before the run: %s.", e.Command, e.Disk, e.LoadBefore)
	report.Print(&m)
	_, writeErr := io.WriteString(out, m.String())
	return errors.Join(err, writeErr)
}

// Locate sets c.Path to an absolute path. If it is empty, Locate finds or builds the program.
func (e *Env) Locate(ctx context.Context, c *system.Config) (err error) {
	module := "."
	if c.Kind.Program == "unkai" {
		c.Path, module = cmp.Or(c.Path, e.unkai), ".."
	}
	if c.Path == "" && c.Kind.Package != "" {
		c.Path = filepath.Join(e.Dir, c.Kind.Program)
		return Build(ctx, module, c.Kind.Package, c.Path)
	}
	if c.Path == "" {
		if c.Path, err = exec.LookPath(c.Kind.Program); err != nil {
			return fmt.Errorf("%w; leave it out with --only, or run: %s", err, c.Kind.Install)
		}
	}
	c.Path, err = filepath.Abs(c.Path)
	return err
}

// Build builds pkg of the module in dir as a release is built, unless the file out exists.
func Build(ctx context.Context, dir, pkg, out string) error {
	if _, err := os.Stat(out); err == nil {
		return nil
	}
	log.Printf("building %s", filepath.Base(out))
	cmd := exec.CommandContext(ctx, "go", "build", "-C", dir, "-trimpath", "-o", out, pkg)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if b, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build %s (work in the directory bench, and run 'go mod download' first): %w\n%s", pkg, err, b)
	}
	return nil
}

// Start starts a server for each configuration, and returns all running servers.
func (e *Env) Start(ctx context.Context, configs ...system.Config) (_ []*system.Server, err error) {
	for _, c := range configs {
		c.SyncDelay = e.syncDelay
		s := &system.Server{Config: c}
		if err := e.Locate(ctx, &s.Config); err != nil {
			return nil, err
		}
		if s.Dir, err = os.MkdirTemp(e.Dir, c.Kind.Program+"-"); err != nil {
			return nil, err
		}
		e.servers = append(e.servers, s)
		if err := s.Start(ctx); err != nil {
			return nil, fmt.Errorf("start %s: %w", c.Name, err)
		}
	}
	return e.servers, nil
}

// StopServers kills all servers and deletes their data.
func (e *Env) StopServers() (err error) {
	for _, s := range e.servers {
		err = errors.Join(err, s.Kill(), e.remove(s.Dir))
	}
	e.servers = nil
	return err
}

func (e *Env) remove(dir string) error {
	if e.keep {
		return nil
	}
	return os.RemoveAll(dir)
}

// Select returns the choices that only, the comma-separated value of a flag, lists.
func Select[T fmt.Stringer](only string, choices []T) (selected []T, err error) {
	names := strings.Split(only, ",")
	for n, name := range names {
		i := slices.IndexFunc(choices, func(c T) bool { return c.String() == name })
		if i < 0 || slices.Contains(names[:n], name) {
			return nil, fmt.Errorf("unknown or repeated name %q: choose from %v", name, choices)
		}
		selected = append(selected, choices[i])
	}
	return selected, nil
}

// Alternate yields each round with each item, and logs the progress. The order rotates in each
// round, so that a change in the machine's speed affects the items equally.
func Alternate[T fmt.Stringer](what string, rounds int, items []T) iter.Seq2[int, T] {
	return func(yield func(int, T) bool) {
		start, steps := time.Now(), rounds*len(items)
		for step := range steps {
			round := step / len(items)
			item := items[(round+step)%len(items)]
			if !yield(round, item) {
				return
			}
			left := time.Since(start) / time.Duration(step+1) * time.Duration(steps-step-1)
			log.Printf("%s, round %d of %d: %s is done; about %v left", what, round+1, rounds, item, left.Round(time.Second))
		}
	}
}
