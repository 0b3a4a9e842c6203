package bulkcmd

import (
	"context"
	"errors"
	"slices"

	"github.com/spf13/cobra"

	"unkai/internal/backup"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
	"unkai/internal/connect/netclient"
	"unkai/internal/node"
	"unkai/internal/security/certs"
	"unkai/internal/tools/migrate/kumofs"
	"unkai/internal/tools/migrate/loader"
)

const importHelpFooter = `

The import keeps existing keys unless you pass --overwrite. It names those that
differ from the source. The exit code is 1 unless Unkai then has every unexpired
record. With --keep-existing, a key that differs counts as imported.

To tolerate a node failure, pass a gateway or several nodes in --http.`

// liveImportHelp applies to the sources that are servers.
const liveImportHelp = `

If Unkai already has some of the source's keys, the command asks before it adds
the others, because clients may have deleted them.`

func newImportCommand(app *command.App) *cobra.Command {
	cmd := command.NewGroup(&cobra.Command{
		Use:   "import",
		Short: "Import keys from memcached, Redis, kumofs or JSON Lines",
		Long:  `Import keys from a running memcached or Redis, kumofs data files or JSON Lines.` + importHelpFooter,
		Example: `  unkai import memcached 10.0.0.9:11211
  unkai import redis 10.0.0.9:6379 --follow
  unkai import kumofs --flags server1.tch server2.tch server3.tch
  unkai import json keys.jsonl`,
	}, newImportMemcachedCommand(app), newImportRedisCommand(app),
		newImportKumofsCommand(app), newImportJSONCommand(app))
	for _, sub := range cmd.Commands() {
		sub.Flags().Bool("keep-existing", false, "accept existing keys that differ from the source")
		command.MarkCommandLineOnly(sub.Flags(), "keep-existing")
	}
	return cmd
}

func newImportKumofsCommand(app *command.App) *cobra.Command {
	var from kumofs.Options
	var cmd *cobra.Command
	cmd = newLoadCommand(app, new(command.Options), &cobra.Command{
		Use:   "kumofs FILE…",
		Short: "Import keys from kumofs data files",
		Long: `Import the data files (.tch) of a kumofs cluster. Pass the files of all servers:
the latest change of each key wins, even if it was a delete. Use backups
(kumoctl backup) or the files of stopped servers. The files are not modified.

The files do not record the options of kumo-gateway. Pass --flags if it ran with
-F, and --expire if it ran with -E. If the values look as if an option is
missing, the command stores nothing until you pass both, as in --expire=false.` + importHelpFooter,
		Example: `  unkai import kumofs --flags --print server1.tch | head
  unkai import kumofs --flags server1.tch server2.tch server3.tch`,
		Args: cobra.MinimumNArgs(1),
	}, func(ctx context.Context, _ *loader.Config, args []string) (recordSource, error) {
		r, err := callInterruptibly(ctx, func() (*kumofs.Reader, error) { return kumofs.Open(args, from) })
		if err != nil {
			return nil, err
		}
		areOptionsStated := cmd.Flags().Changed("flags") && cmd.Flags().Changed("expire")
		switch printOnly, _ := cmd.Flags().GetBool("print"); {
		case r.Warning == "" || areOptionsStated:
		case printOnly:
			app.PrintErr("%s\n", render.Wrap("Warning: "+r.Warning, "  "))
		default:
			return nil, errors.Join(r.Close(), command.UsageError(errors.New(r.Warning+
				"\nCheck the values with --print. If they are right, state both options, as in --flags --expire=false")))
		}
		return &kumofsSource{r}, nil
	})
	f := cmd.Flags()
	f.BoolVar(&from.HasFlags, "flags", false, "kumo-gateway ran with client flags (-F, --memproto-save-flag)")
	f.BoolVar(&from.HasExpiry, "expire", false, "kumo-gateway ran with TTLs (-E, --memproto-save-expire)")
	f.StringVar(&from.Prefix, "key-prefix", "", "key prefix of kumo-gateway (-k), to remove")
	return cmd
}

func newImportJSONCommand(app *command.App) *cobra.Command {
	var ifUnchanged bool
	cmd := newLoadCommand(app, new(command.Options), &cobra.Command{
		Use:   "json FILE…",
		Short: "Import keys from JSON Lines",
		Long: `Import JSON Lines files; - reads standard input. Each line is one record:

  {"key":"cart:7","value":"2 apples","flags":0,"expires":"2030-01-31T12:00:00Z"}

Only key and value are required. For binary data use key_base64 or value_base64.
expires also accepts seconds since 1970. Expired lines are skipped.

--if-unchanged applies an edited export to the cluster that it came from. It
replaces only the keys that no client has written since, and names the others.` + importHelpFooter,
		Example: `  unkai import json keys.jsonl
  zcat keys.jsonl.gz | unkai import json -
  unkai import json edited.jsonl --if-unchanged`,
		Args: cobra.MinimumNArgs(1),
	}, func(ctx context.Context, _ *loader.Config, args []string) (recordSource, error) {
		return openJSONLines(ctx, args, app.In, ifUnchanged)
	})
	cmd.Flags().BoolVar(&ifUnchanged, "if-unchanged", false, "replace only the keys that still have their line's cas")
	command.MarkCommandLineOnly(cmd.Flags(), "if-unchanged")
	return cmd
}

// newLoadCommand adds the flags and the run function that restore and all imports share. open returns
// the records to store. It may adjust cfg. With --follow, --check and --dry-run, open does the whole job and returns
// no source.
func newLoadCommand(
	app *command.App, opts *command.Options, cmd *cobra.Command,
	open func(ctx context.Context, cfg *loader.Config, args []string) (recordSource, error),
) *cobra.Command {
	cfg := loader.Config{Endpoints: []string{node.DefaultConfig().Listen}}
	var printOnly bool
	var throttle command.ByteSize
	f := cmd.Flags()
	f.StringSliceVar(&cfg.Endpoints, "endpoint", cfg.Endpoints,
		"memcached `addresses` of nodes or gateways, instead of --http")
	f.BoolVar(&cfg.Overwrite, "overwrite", false, "replace existing keys")
	f.Var(&throttle, "throttle", "maximum bytes per second, such as 20MiB")
	f.BoolVar(&printOnly, "print", false, "print the records as JSON Lines and store nothing")
	f.BoolVar(&opts.JSON, "json", false, "print the summary as JSON")
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		isSet := func(name string) bool {
			value, _ := f.GetBool(name) // Only some commands have these flags
			return value
		}
		if err := checkImportFlags(cmd, isSet); err != nil {
			return err
		}
		stores := !printOnly && !isSet("dry-run") && !isSet("check")
		// With these flags, restore reads the cluster's list of lost and suspect buckets, even in a dry run.
		readsDataLoss := isSet("merge") || isSet("lost-buckets") || isSet("suspect-buckets")
		connects := stores || readsDataLoss
		if connects {
			if err := opts.FindEndpoints(cmd.Context(), app, "endpoint", &cfg.Endpoints); err != nil {
				return err
			}
			if cfg.Overwrite && !opts.Yes && isRedirectedByEnv(opts.Sources, cfg.Endpoints) {
				return command.UsageErrorf(
					"overwrite: %s selects the target, instead of %s; pass --http, --endpoint or --yes",
					command.EnvName("http"), node.DefaultConfig().Listen)
			}
		}
		if len(cfg.Endpoints) == 0 {
			return command.UsageErrorf("endpoint: at least one address is required")
		}
		if cfg.Client, err = opts.MemcachedAccess("endpoint", cfg.Endpoints); err != nil {
			return err
		}
		if connects {
			// Require all endpoints, and all later connections, to lead to the same cluster.
			if err := pinEndpoints(cmd.Context(), &cfg.Client, cfg.Endpoints); err != nil {
				return err
			}
		}
		// An import rejects the records that no client could change, whereas a restore must store all that it has.
		cfg.IsImport = cmd.Name() != "restore"
		if isSet("follow") { // A signal starts the cutover, so open handles the signals and does all the work
			_, err := open(cmd.Context(), &cfg, args)
			return err
		}
		ctx, interrupted, release := app.WithSignals(cmd.Context())
		defer release()
		from, err := open(ctx, &cfg, args)
		if err != nil && ctx.Err() != nil {
			return interrupted("interrupted: %v", err)
		}
		if err != nil || from == nil {
			return err
		}
		if printOnly {
			return errors.Join(printRecords(ctx, app, interrupted, from), from.Close())
		}
		err = loadRecords(ctx, app, interrupted, from, cfg, loadOptions{
			limiter:      &backup.RateLimiter{Rate: int64(throttle)},
			asJSON:       opts.JSON,
			yes:          opts.Yes,
			keepExisting: isSet("keep-existing"),
			ifUnchanged:  isSet("if-unchanged"),
		})
		return certs.SuggestTLS(errors.Join(err, from.Close()), cfg.Client.TLS)
	}
	return opts.BindMemcached(app, cmd, "endpoint")
}

// checkImportFlags rejects the combinations that have no meaning, before the command connects.
func checkImportFlags(cmd *cobra.Command, isSet func(name string) bool) error {
	if isSet("follow") && cmd.Name() == "memcached" {
		return errCannotFollowMemcached
	}
	if cmd.Flags().Changed("keep-extra") && !isSet("follow") {
		return command.UsageErrorf("--keep-extra requires --follow; without it, an import deletes nothing")
	}
	for _, pair := range [][2]string{
		{"follow", "print"}, {"follow", "check"}, {"follow", "keep-existing"},
		{"overwrite", "keep-existing"}, {"overwrite", "if-unchanged"}, {"keep-existing", "if-unchanged"},
	} {
		if isSet(pair[0]) && isSet(pair[1]) {
			return command.UsageErrorf("--%s and --%s exclude each other", pair[0], pair[1])
		}
	}
	return nil
}

// isRedirectedByEnv reports whether only UNKAI_HTTP replaced the default endpoint by another one. A
// script may set that variable for the source of a backup, which must not be overwritten.
func isRedirectedByEnv(sources command.SettingSources, endpoints []string) bool {
	isChosenByEnv := sources["http"] == command.EnvName("http") &&
		sources.Precedence("endpoint") < sources.Precedence("http")
	includesDefault := slices.Contains(endpoints, node.DefaultConfig().Listen) ||
		slices.Contains(endpoints, "localhost:11211")
	return isChosenByEnv && !includesDefault
}

// pinEndpoints keeps all connections of cfg with one cluster. It returns an error if the endpoints already lead to
// several.
func pinEndpoints(ctx context.Context, cfg *netclient.Config, endpoints []string) error {
	cfg.Cluster = new(netclient.ClusterPin)
	if len(endpoints) == 1 {
		return nil
	}
	probe := *cfg
	probe.Addrs = endpoints
	probe.DisableRouting = true
	switch c, err := netclient.Dial(ctx, probe); {
	case err == nil:
		return c.Close()
	case errors.Is(err, netclient.ErrOtherCluster):
		return err
	}
	return nil // The command reports other failures when it connects
}
