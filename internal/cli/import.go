package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"unkai/internal/backup"
	"unkai/internal/cli/render"
	"unkai/internal/node"
	"unkai/internal/security/certs"
	"unkai/internal/tools/migrate/kumofs"
	"unkai/internal/tools/migrate/loader"
)

const importHelpFooter = `

Existing keys are not changed unless you pass --overwrite. Your application can
therefore write to Unkai during the import, and the command is safe to repeat.

To tolerate a node failure, pass a gateway or several nodes in --http.
The exit code is 1 unless every unexpired record was stored or already existed.`

func newImportCommand(app *app) *cobra.Command {
	return newGroupCommand(&cobra.Command{
		Use:   "import",
		Short: "Import keys from memcached, Redis, kumofs or JSON Lines",
		Long:  `Import keys from a running memcached or Redis, kumofs data files or JSON Lines.` + importHelpFooter,
		Example: `  unkai import memcached 10.0.0.9:11211
  unkai import redis 10.0.0.9:6379
  unkai import kumofs --flags server1.tch server2.tch server3.tch
  unkai import json keys.jsonl`,
	}, newImportMemcachedCommand(app), newImportRedisCommand(app),
		newImportKumofsCommand(app), newImportJSONCommand(app))
}

func newImportKumofsCommand(app *app) *cobra.Command {
	var from kumofs.Options
	cmd := newLoadCommand(app, new(clientOptions), &cobra.Command{
		Use:   "kumofs FILE…",
		Short: "Import keys from kumofs data files",
		Long: `Import the data files (.tch) of a kumofs cluster. Pass the files of all servers:
the latest change of each key wins, even if it was a delete. Use backups
(kumoctl backup) or the files of stopped servers. The files are not modified.

The files do not record the options of kumo-gateway. Pass --flags if it ran with
-F, and --expire if it ran with -E. Check the result with --print first.` + importHelpFooter,
		Example: `  unkai import kumofs --flags --print server1.tch | head
  unkai import kumofs --flags server1.tch server2.tch server3.tch`,
		Args: cobra.MinimumNArgs(1),
	}, func(ctx context.Context, _ *loader.Config, args []string) (recordSource, error) {
		r, err := openInterruptibly(ctx, func() (*kumofs.Reader, error) { return kumofs.Open(args, from) })
		if err != nil {
			return nil, err
		}
		if r.Warning != "" {
			app.printErr("%s\n", render.Wrap("Warning: "+r.Warning, "  "))
		}
		return &kumofsSource{r}, nil
	})
	f := cmd.Flags()
	f.BoolVar(&from.HasFlags, "flags", false, "kumo-gateway ran with client flags (-F, --memproto-save-flag)")
	f.BoolVar(&from.HasExpiry, "expire", false, "kumo-gateway ran with TTLs (-E, --memproto-save-expire)")
	f.StringVar(&from.Prefix, "key-prefix", "", "key prefix of kumo-gateway (-k), to remove")
	return cmd
}

func newImportJSONCommand(app *app) *cobra.Command {
	return newLoadCommand(app, new(clientOptions), &cobra.Command{
		Use:   "json FILE…",
		Short: "Import keys from JSON Lines",
		Long: `Import JSON Lines files; - reads standard input. Each line is one record:

  {"key":"cart:7","value":"2 apples","flags":0,"expires":"2030-01-31T12:00:00Z"}

Only key and value are required. For binary data use key_base64 or value_base64.
expires also accepts seconds since 1970. If a key appears more than once, its
first line wins, or with --overwrite its last. Expired lines are skipped.` + importHelpFooter,
		Example: `  unkai import json keys.jsonl
  zcat keys.jsonl.gz | unkai import json -`,
		Args: cobra.MinimumNArgs(1),
	}, func(ctx context.Context, _ *loader.Config, args []string) (recordSource, error) {
		return openJSONLines(ctx, args, app.in)
	})
}

// newLoadCommand adds the flags and the run function that restore and all imports share. open returns
// the records to store. It may adjust cfg.
func newLoadCommand(
	app *app, opts *clientOptions, cmd *cobra.Command,
	open func(ctx context.Context, cfg *loader.Config, args []string) (recordSource, error),
) *cobra.Command {
	cfg := loader.Config{Endpoints: []string{node.DefaultConfig().Listen}}
	var printOnly bool
	var throttle byteSize
	f := cmd.Flags()
	f.StringSliceVar(&cfg.Endpoints, "endpoint", cfg.Endpoints,
		"memcached `addresses` of nodes or gateways, instead of --http")
	f.BoolVar(&cfg.Overwrite, "overwrite", false, "replace existing keys")
	f.Var(&throttle, "throttle", "maximum bytes per second, such as 20MiB")
	f.BoolVar(&printOnly, "print", false, "print the records as JSON Lines and store nothing")
	f.BoolVar(&opts.json, "json", false, "print the summary as JSON")
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		isSet := func(name string) bool {
			value, _ := f.GetBool(name) // Only some commands have these flags
			return value
		}
		stores := !printOnly && !isSet("dry-run") && !isSet("check")
		// With these flags, restore reads the cluster's list of lost and suspect buckets, even in a dry run.
		readsDataLoss := isSet("merge") || isSet("lost-buckets") || isSet("suspect-buckets")
		connects := stores || readsDataLoss
		if connects {
			if err := opts.findEndpoints(cmd.Context(), app, "endpoint", &cfg.Endpoints); err != nil {
				return err
			}
			if cfg.Overwrite && !opts.yes && isRedirectedByEnv(opts.sources, cfg.Endpoints) {
				return usageError{fmt.Errorf(
					"overwrite: %s selects the target, but release 0.2.0 used %s; pass --http, --endpoint or --yes",
					envName("http"), node.DefaultConfig().Listen)}
			}
		}
		if len(cfg.Endpoints) == 0 {
			return usageError{errors.New("endpoint: at least one address is required")}
		}
		if cfg.Client, err = opts.memcachedAccess("endpoint", cfg.Endpoints); err != nil {
			return err
		}
		if connects {
			// Require all endpoints, and all later connections, to lead to the same cluster.
			if err := pinEndpoints(cmd.Context(), &cfg.Client, cfg.Endpoints); err != nil {
				return err
			}
		}
		ctx, interrupted, release := app.withSignals(cmd.Context())
		defer release()
		// A dry run takes place inside open, which returns errDryRunPassed on success.
		from, err := open(ctx, &cfg, args)
		if err != nil && ctx.Err() != nil {
			return interrupted("interrupted: %v", err)
		}
		if err != nil || isSet("check") { // A check returns no records
			return err
		}
		if printOnly {
			return errors.Join(printRecords(ctx, app, interrupted, from), from.Close())
		}
		limiter := &backup.RateLimiter{Rate: int64(throttle)}
		err = loadRecords(ctx, app, interrupted, from, cfg, limiter, opts.json)
		return certs.SuggestTLS(errors.Join(err, from.Close()), cfg.Client.TLS)
	}
	return opts.bindMemcached(app, cmd, "endpoint")
}

// isRedirectedByEnv reports whether only UNKAI_HTTP replaced the default endpoint by another one. A
// script for release 0.2.0 may set that variable for the source of a backup, which must not be overwritten.
func isRedirectedByEnv(sources settingSources, endpoints []string) bool {
	isChosenByEnv := sources["http"] == envName("http") && sources.precedence("endpoint") < sources.precedence("http")
	includesDefault := slices.Contains(endpoints, node.DefaultConfig().Listen) ||
		slices.Contains(endpoints, "localhost:11211")
	return isChosenByEnv && !includesDefault
}
