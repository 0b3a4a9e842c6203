package workloadcmd

import (
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/cli/command"
	"unkai/internal/tools/bench"
)

type compareFlags struct {
	scenarios, engines []string
	rounds             int
	duration           time.Duration
	unkai, data        string
	profile            string
	quick, asJSON, tls bool
}

func newBenchCompareCommand(app *command.App) *cobra.Command {
	var f compareFlags
	c := &cobra.Command{
		Use:   "compare",
		Short: "Compare Unkai with memcached under the same load",
		Long: `Run the same load against Unkai and memcached in turn, and print the ratios of
throughput, latency and server CPU time per operation.

Each measurement starts a new server on free loopback ports, in a temporary
directory. Ratios vary less between machines than absolute figures do. The disk
engine fsyncs every write before it replies; memcached persists nothing.

Scenarios: unpipelined (64 connections, 10 % sets), pipelined (the same with 16
pipelined requests) and sets (256 connections, 100 % sets).

The exit code is 1 if a server returns an error. The ratios do not affect it.`,
		Example: `  unkai bench compare
  unkai bench compare --scenario unpipelined --engine disk --rounds 9
  unkai bench compare --quick --json
  unkai bench compare --tls --engine memory --scenario unpipelined
  unkai bench compare --engine memory --profile /tmp/profiles`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if f.quick {
				f.rounds, f.duration = 1, time.Second
			}
			comparison, err := f.newComparison(app)
			if err != nil {
				return err
			}
			ctx, stop := cancelOnSignal(cmd.Context())
			defer stop()
			result, err := comparison.Run(ctx)
			if err != nil {
				return err
			}
			return app.PrintResult(f.asJSON, result, result.Text())
		},
	}
	flags := c.Flags()
	flags.StringSliceVar(&f.scenarios, "scenario", nil, "unpipelined, pipelined or sets; all if not given")
	flags.StringSliceVar(&f.engines, "engine", []string{"memory", "disk"}, "Unkai storage engines to measure")
	flags.IntVar(&f.rounds, "rounds", 5, "number of times to repeat each measurement")
	flags.DurationVar(&f.duration, "duration", 4*time.Second, "duration of each measurement")
	flags.StringVar(&f.unkai, "unkai", "", "`PATH` of the unkai binary to measure; defaults to this one")
	flags.StringVar(&f.data, "data", "", "`DIR` for the servers' data; defaults to the system's temporary directory")
	flags.StringVar(&f.profile, "profile", "", "`DIR` for a CPU profile of each run of Unkai")
	flags.BoolVar(&f.tls, "tls", false, "connect to both servers with TLS")
	flags.BoolVar(&f.quick, "quick", false, "run one round of one second each, as a smoke test")
	flags.BoolVar(&f.asJSON, "json", false, "print the result as JSON")
	c.MarkFlagsMutuallyExclusive("quick", "rounds")
	c.MarkFlagsMutuallyExclusive("quick", "duration")
	return c
}

func (f *compareFlags) newComparison(app *command.App) (*bench.Comparison, error) {
	for _, engine := range f.engines {
		if !slices.Contains([]string{"memory", "disk"}, engine) {
			return nil, command.UsageErrorf("engine %q is neither memory nor disk", engine)
		}
	}
	scenarios, err := bench.FindScenarios(f.scenarios)
	if err != nil {
		return nil, command.UsageError(err)
	}
	memcached, err := bench.FindMemcached()
	if err != nil {
		return nil, err
	}
	path := f.unkai
	if path == "" {
		if path, err = os.Executable(); err != nil {
			return nil, fmt.Errorf("find this binary: %w", err)
		}
	}
	if f.profile != "" {
		if err := os.MkdirAll(f.profile, 0o700); err != nil {
			return nil, fmt.Errorf("directory for profiles: %w", err)
		}
	}
	c := &bench.Comparison{
		Baseline:   memcached,
		Scenarios:  scenarios,
		Rounds:     f.rounds,
		Workload:   bench.DefaultWorkload(),
		Dir:        f.data,
		ProfileDir: f.profile,
		Log:        func(line string) { app.PrintErr("%s\n", line) },
	}
	c.Workload.Duration = f.duration
	c.Workload.WarmUp = min(time.Second, f.duration/4)
	for _, engine := range f.engines {
		c.Candidates = append(c.Candidates, bench.UnkaiSpec(path, engine))
	}
	if f.tls {
		c.EnableTLS()
	}
	return c, nil
}
