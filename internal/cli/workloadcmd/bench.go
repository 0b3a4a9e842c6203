package workloadcmd

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/cli/command"
	"unkai/internal/connect/netclient"
	"unkai/internal/security/certs"
	"unkai/internal/tools/bench"
)

var errBenchFailed = errors.New("the benchmark had errors")

func newBenchCommand(app *command.App) *cobra.Command {
	load := bench.DefaultWorkload()
	// Applications may use the servers too. SharedServers gives the keys their own prefix and a TTL.
	load.SharedServers, load.Prefix = true, ""
	size, opts := "", &command.Options{ConnectionOnly: true}
	c := &cobra.Command{
		Use:   "bench",
		Short: "Measure throughput and latency",
		Long: `Measure the throughput and latency of any memcached endpoint.

Without --rate, each connection sends its next requests when it has the replies
to the previous ones (closed loop). This finds the maximum throughput. With
--rate, requests are scheduled at fixed times (open loop) and latency counts
from the scheduled time, so the percentiles include any stall.

Keys start with unkai-bench- and a random run ID, so they never collide with
application keys. They are set once before the measurement and deleted at the
end, also after Ctrl-C. If the process is killed, they expire after a day.

--verify checks the bytes of each value, and that its length is within
--value-size. With --keep --preload=false it accepts any length, because an
earlier run stored the values.

The exit code is 1 if nothing was measured, or if there were errors, wrong
values, unsent requests or keys that could not be deleted. A miss is not an
error.`,
		Example: `  # maximum throughput: 64 connections, 90 % reads, 10 seconds
  unkai bench --endpoint 127.0.0.1:11211

  # 16 pipelined requests, values of 100 to 4000 bytes, some hot keys
  unkai bench --pipeline 16 --value-size 100-4000 --distribution zipf

  # latency at 20,000 requests per second
  unkai bench --rate 20000 --duration 1m

  # a million writes, reported as JSON
  unkai bench --reads 0 --operations 1000000 --json

  # load the keys once, then reuse them
  unkai bench --keep
  unkai bench --keep --preload=false --reads 100 --verify`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var err error
			if load.MinValueLen, load.MaxValueLen, err = parseSizes(size); err != nil {
				return command.UsageError(err)
			}
			if cmd.Flags().Changed("operations") && !cmd.Flags().Changed("duration") {
				load.Duration = 0
			}
			if err := load.Validate(); err != nil {
				return command.UsageError(err)
			}
			if err := opts.FindEndpoints(cmd.Context(), app, "endpoint", &load.Endpoints); err != nil {
				return err
			}
			access, err := opts.MemcachedAccess("endpoint", load.Endpoints)
			if err != nil {
				return err
			}
			load.TLS = access.TLS
			if access.Username != "" {
				load.Login = func(dial func() (net.Conn, error)) (net.Conn, error) {
					return netclient.Login(dial, access.Username, access.Password, access.OnNoUsers)
				}
			}
			if !load.Preload && !load.KeepKeys && load.ReadPercent > 0 {
				app.PrintErr("Warning: this run starts without keys, so gets will miss. To read the keys of\n" +
					"an earlier run, pass --keep in both runs.\n")
			}
			if app.Terminal {
				load.OnProgress = func(p bench.Progress) { app.PrintErr("%s", formatProgress(p)) }
			}
			ctx, stop := cancelOnSignal(cmd.Context())
			defer stop()
			report, err := bench.Run(ctx, load)
			if report == nil {
				return certs.SuggestTLS(err, load.TLS)
			}
			if err := app.PrintResult(opts.JSON, report, report.Text()); err != nil {
				return err
			}
			if report.Failed() {
				return errors.Join(errBenchFailed, err)
			}
			return err
		},
	}
	c.AddCommand(newBenchCompareCommand(app))
	f := c.Flags()
	f.StringSliceVar(&load.Endpoints, "endpoint", load.Endpoints,
		"`HOST:PORT` of a memcached server, instead of --http; connections are spread over all endpoints")
	f.IntVar(&load.Connections, "connections", load.Connections, "total number of connections")
	f.IntVar(&load.Pipeline, "pipeline", load.Pipeline, "requests to pipeline on each connection")
	command.AddEnumFlag(c, &load.Protocol, "protocol", "commands to use: get and set (text), or mg and ms (meta)",
		bench.ProtocolText, bench.ProtocolMeta)
	f.StringVar(&size, "value-size", "100", "`BYTES` of a value, or MIN-MAX")
	f.IntVar(&load.Keys, "keys", load.Keys, "number of distinct keys")
	f.StringVar(&load.Prefix, "prefix", load.Prefix,
		"text to put before unkai-bench- in every key, such as a namespace")
	f.BoolVar(&load.KeepKeys, "keep", false,
		"use the same keys in every run and do not delete them; they expire after a day")
	command.AddEnumFlag(c, &load.Distribution, "distribution", "how keys are chosen; zipf makes a few keys hot",
		bench.Uniform, bench.Zipf, bench.Sequential)
	f.Float64Var(&load.ReadPercent, "reads", load.ReadPercent,
		"`PERCENT` of the requests that are gets; the others are sets")
	f.Float64Var(&load.Rate, "rate", 0, "total requests per second; 0 means unlimited")
	f.DurationVar(&load.Duration, "duration", load.Duration, "how long to measure")
	f.Int64Var(&load.Operations, "operations", 0,
		"number of requests to measure; replaces --duration unless both are given")
	f.DurationVar(&load.WarmUp, "warm-up", 0, "how long to run the load before measuring")
	f.BoolVar(&load.Preload, "preload", load.Preload, "set every key once before measuring")
	f.BoolVar(&load.Verify, "verify", false, "check every value that is read")
	f.Uint64Var(&load.Seed, "seed", load.Seed, "random seed for values and request order")
	f.DurationVar(&load.Timeout, "timeout", load.Timeout, "timeout for connecting and for each reply")
	f.IntVar(&load.Workers, "workers", load.Workers, "client threads; 0 means half the number of CPUs")
	f.BoolVar(&opts.JSON, "json", false, "print the report as JSON")
	return opts.BindMemcached(app, c, "endpoint")
}

// cancelOnSignal returns a context that the first SIGINT or SIGTERM cancels, so that a benchmark
// can report partial results. A second signal kills the process.
func cancelOnSignal(ctx context.Context) (context.Context, func()) {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	ctx, cancel := context.WithCancel(ctx)
	// stop restores the default handling of signals. Delay it, or a duplicate of the first signal would kill the
	// process.
	context.AfterFunc(ctx, func() { time.AfterFunc(command.DuplicateSignalWindow, stop) })
	return ctx, cancel
}

// parseSizes parses N or MIN-MAX.
func parseSizes(s string) (low, high int, err error) {
	from, to, isRange := strings.Cut(s, "-")
	if !isRange {
		to = from
	}
	low, err1 := strconv.Atoi(from)
	high, err2 := strconv.Atoi(to)
	if err := errors.Join(err1, err2); err != nil || low > high {
		return 0, 0, fmt.Errorf("--value-size %q: must be a number of bytes, or MIN-MAX", s)
	}
	return low, high, nil
}

func formatProgress(p bench.Progress) string {
	return fmt.Sprintf("%4.0f s  %9.0f/s  mean %8s  %d done, %d misses, %d wrong, %d errors\n",
		p.Elapsed.Seconds(), p.Throughput, p.MeanLatency.Round(time.Microsecond), p.Operations, p.Misses,
		p.WrongValues, p.Errors)
}
