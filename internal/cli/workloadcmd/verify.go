package workloadcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/cli/command"
	"unkai/internal/security/certs"
	"unkai/internal/tools/verify"
)

// maxVerifyClients keeps the linearizability check within minutes.
const maxVerifyClients = 64

func newVerifyCommand(app *command.App) *cobra.Command {
	cfg := verify.Config{Duration: 10 * time.Second, Clients: 12, Timeout: 5 * time.Second}
	opts := new(command.Options)
	var namespace string
	var locks bool
	report := "unkai-verify.html"
	cmd := &cobra.Command{
		Use:   "verify",
		Short: "Test a running cluster's consistency guarantees",
		Long: "Run a mix of operations from concurrent clients against a cluster, and check\n" +
			"that the history is linearizable: each operation must appear to take effect at\n" +
			"one instant between its request and its response. During the run, you can kill\n" +
			"or pause nodes and partition the network.\n\n" +
			"Rejected operations and operations with an unknown outcome are not violations.\n" +
			"The test keys start with unkai-verify- and a random number, and are deleted at\n" +
			"the end.\n\n" +
			"The exit code is 0 if the history is linearizable. Otherwise it is 1, and the\n" +
			"command writes an HTML report of the violation (--report).\n\n" +
			"With --locks, clients instead increment one key under a lock on another, and\n" +
			"pipeline their requests. The exit code is 1 if an update is lost.\n\n" +
			"With --namespace PREFIX ('' for keys without a namespace), the command checks\n" +
			"always-writable (eventually consistent) keys instead. Clients update shopping\n" +
			"carts through the --http addresses, and increment counters through --endpoints\n" +
			"if you set it. Restore all nodes and the network when the run ends. The check\n" +
			"fails with exit code 1 unless:\n" +
			"  - all nodes return the same values within 30 seconds,\n" +
			"  - every acknowledged write is present, or was replaced by a client that had\n" +
			"    read it, and\n" +
			"  - no replaced or deleted value has reappeared.",
		Example: "  unkai verify\n" +
			"  unkai verify --http 10.0.0.1:11080,10.0.0.2:11080 --duration 1m\n" +
			"  unkai verify --namespace cart: --http 10.0.0.1:11080,10.0.0.2:11080",
		Args: cobra.NoArgs,
	}
	f := cmd.Flags()
	f.SortFlags = false
	f.StringSliceVar(&cfg.Endpoints, "endpoints", []string{"127.0.0.1:11211"},
		"memcached addresses of the nodes to test, instead of --http")
	f.StringVar(&namespace, "namespace", "", "check always-writable keys with this prefix")
	f.BoolVar(&locks, "locks", false, "check pipelined updates under a lock")
	f.DurationVar(&cfg.Duration, "duration", cfg.Duration, "how long to run")
	f.IntVar(&cfg.Clients, "clients", cfg.Clients, "total number of concurrent clients")
	f.DurationVar(&cfg.Timeout, "timeout", cfg.Timeout, "timeout of each operation")
	f.Uint64Var(&cfg.Seed, "seed", 0, "random seed for the operations; 0 picks a new seed")
	f.StringVar(&report, "report", report, "file for the HTML report of a violation")
	f.BoolVar(&opts.JSON, "json", false, "print JSON")
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		given := opts.Sources // The flag, variable or file that supplied each setting, not its value
		switch {
		case cfg.Duration <= 0 || cfg.Timeout <= 0:
			return command.UsageErrorf("--duration and --timeout must be greater than 0")
		case locks && given["namespace"] != "":
			return command.UsageErrorf("--locks needs strong keys, so it cannot be combined with --namespace")
		case cfg.Clients < 1 || cfg.Clients > maxVerifyClients:
			return command.UsageErrorf("clients: must be from 1 to %[2]d, not %[1]d", cfg.Clients, maxVerifyClients)
		}
		if given["namespace"] != "" {
			if given["http"] == "" && given.Precedence("endpoints") == command.FromFile {
				return command.UsageErrorf("%s sets only a memcached address, but --namespace needs --http",
					given["endpoints"])
			}
			cfg.HTTPAddrs = opts.HTTPAddrs
			opts.InheritTLS()
		} else if err := opts.FindEndpoints(cmd.Context(), app, "endpoints", &cfg.Endpoints); err != nil {
			return err
		}
		if cfg.Client, err = opts.MemcachedAccess("endpoints", cfg.Endpoints); err != nil {
			return err
		}
		if l := opts.Client.Login; l != nil {
			if err := l.CheckValidAt(cfg.HTTPAddrs); err != nil {
				return err
			}
		}
		cfg.Seed = cmp.Or(cfg.Seed, rand.Uint64())
		if given["namespace"] != "" {
			if given["endpoints"] == "" {
				cfg.Endpoints = nil // Drop the default: counters are tested only if the operator has set endpoints
			}
			return verifyNamespace(cmd.Context(), app, opts, cfg, namespace)
		}
		if locks {
			return certs.SuggestTLS(verifyLocks(cmd.Context(), app, cfg, opts.JSON), cfg.Client.TLS)
		}
		return certs.SuggestTLS(verifyLinearizable(cmd.Context(), app, cfg, report, opts.JSON), cfg.Client.TLS)
	}
	return opts.BindMemcached(app, cmd, "endpoints")
}

// VerifySummary is the JSON of 'unkai verify'.
type VerifySummary struct {
	verify.Counts
	Linearizable bool   `json:"linearizable"`
	Undecided    bool   `json:"undecided"` // The check timed out
	Seed         uint64 `json:"seed"`
	Report       string `json:"report,omitempty"`
}

// prepareVerify gives cfg a unique key prefix and a progress callback. It returns a context that a
// signal cancels, so that the history so far is still checked.
func prepareVerify(ctx context.Context, app *command.App, cfg *verify.Config, asJSON bool) (context.Context, func()) {
	ctx, _, release := app.WithSignals(ctx)
	cfg.Prefix += fmt.Sprintf("unkai-verify-%x-", rand.Uint32())
	if !asJSON {
		cfg.OnProgress = func(c verify.Counts) {
			text := fmt.Sprintf("%d completed, %d not applied, %d in doubt", c.Completed, c.NotApplied, c.InDoubt)
			app.ShowProgress(text)
		}
	}
	return ctx, release
}

// finishVerify clears the progress line, and reports a failure to delete the test keys.
func finishVerify(app *command.App, cleanupErr error) {
	app.ShowProgress("")
	if cleanupErr != nil {
		app.PrintNote("%v", cleanupErr)
	}
}

func verifyLinearizable(ctx context.Context, app *command.App, cfg verify.Config, report string, asJSON bool) error {
	ctx, release := prepareVerify(ctx, app, &cfg, asJSON)
	defer release()
	r, err := verify.Run(ctx, cfg)
	finishVerify(app, r.CleanupErr)
	if err != nil {
		return err
	}
	out := VerifySummary{
		Counts:       r.Counts,
		Linearizable: r.Result.Linearizable,
		Undecided:    r.Result.TimedOut,
		Seed:         cfg.Seed,
	}
	if !r.Result.Linearizable && !r.Result.TimedOut {
		if err := writeViolationReport(r, report); err != nil {
			return fmt.Errorf("the history is not linearizable, and writing the report failed: %w", err)
		}
		out.Report = report
	}
	err = app.PrintResult(asJSON, out, fmt.Sprintf("%d operations completed, %d not applied, %d in doubt (seed %d)\n",
		r.Completed, r.NotApplied, r.InDoubt, cfg.Seed))
	if err != nil {
		return err
	}
	switch {
	case r.Result.Linearizable && !asJSON:
		return app.Printf("linearizable: one order of the operations explains every response\n")
	case r.Result.Linearizable:
		return nil
	case r.Result.TimedOut:
		return errors.New("the linearizability check timed out; use fewer --clients or a shorter --duration")
	}
	return fmt.Errorf("NOT linearizable: no order of the operations explains the responses; see %s. To check always-writable keys, use --namespace",
		report)
}

func writeViolationReport(r verify.Report, path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(r.Result.WriteHTML(f), f.Close())
}
