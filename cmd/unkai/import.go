package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"

	"github.com/spf13/cobra"

	"unkai/internal/backup"
	"unkai/internal/kumofs"
	"unkai/internal/loader"
	"unkai/internal/node"
)

const importKept = `

A key that is there already stays as it is: your application may have written it
since. So it can use Unkai from before the import on, and the command can be run
again, after it was interrupted or to bring what is new. --overwrite stores over
what is there.

With several nodes in --endpoint, or a gateway, it goes on while a node is away.
The exit status is 1 unless all is in that has not expired.`

func (o *outside) importCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "import",
		Short: "Bring in what a memcached, kumofs or files hold",
		Long:  `Store what a running memcached holds, or files of kumofs, or lines of JSON.` + importKept,
		Example: `  unkai import memcached 10.0.0.9:11211
  unkai import kumofs --flags server1.tch server2.tch server3.tch
  unkai import json keys.jsonl`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(o.importMemcached(), o.importKumofs(), o.importJSON())
	return cmd
}

func (o *outside) importMemcached() *cobra.Command {
	return o.importing(&cobra.Command{
		Use:   "memcached HOST:PORT",
		Short: "Bring in what a running memcached holds",
		Long: `Store all that a memcached holds, with flags and expiry, while it goes on serving.
It has to be 1.4.31 or newer. What expires or is deleted there meanwhile is left
out.` + importKept,
		Example: `  unkai import memcached 10.0.0.9:11211
  unkai import memcached 10.0.0.9:11211 --endpoint 10.0.0.1:11211,10.0.0.2:11211`,
		Args: cobra.ExactArgs(1),
	}, func(ctx context.Context, cfg *loader.Config, args []string) (source, error) {
		if slices.Contains(cfg.Endpoints, args[0]) {
			return nil, usageError{errors.New("endpoint: " + args[0] + " is where it comes from: name a node or gateway of Unkai")}
		}
		if err := checkAddresses("memcached", node.DefaultConfig().Listen, args[0]); err != nil {
			return nil, err
		}
		m, err := loader.OpenMemcached(ctx, loader.Server{}, args[0])
		if errors.Is(err, syscall.ECONNREFUSED) { // to start a node would not help
			return nil, fmt.Errorf("no memcached answers at %s (connection refused)", args[0])
		}
		if err != nil {
			return nil, err
		}
		return &fromMemcached{m}, nil
	})
}

func (o *outside) importKumofs() *cobra.Command {
	var from kumofs.Options
	cmd := o.importing(&cobra.Command{
		Use:   "kumofs FILE…",
		Short: "Bring in what files of kumofs hold",
		Long: `Store what kumofs' servers keep in their files (.tch). Name those of all servers:
each has a part of the keys, and of each key the last change counts, also when that
was a delete. Take backups (kumoctl backup), or files of servers that have stopped.
They are only read.

The files do not tell how kumo-gateway ran. If it had -F or -E, say --flags or
--expire, else values begin with what it had put there: --print shows them.` + importKept,
		Example: `  unkai import kumofs --flags --print server1.tch | head
  unkai import kumofs --flags server1.tch server2.tch server3.tch`,
		Args: cobra.MinimumNArgs(1),
	}, func(_ context.Context, _ *loader.Config, args []string) (source, error) {
		r, err := kumofs.Open(args, from)
		if err != nil {
			return nil, err
		}
		return &fromKumofs{r}, nil
	})
	f := cmd.Flags()
	f.BoolVar(&from.Flags, "flags", false, "kumo-gateway kept client flags (-F, --memproto-save-flag)")
	f.BoolVar(&from.Expire, "expire", false, "kumo-gateway kept expiry (-E, --memproto-save-expire)")
	f.StringVar(&from.Prefix, "key-prefix", "", "what kumo-gateway put before each key (-k): take it away")
	return cmd
}

func (o *outside) importJSON() *cobra.Command {
	return o.importing(&cobra.Command{
		Use:   "json FILE…",
		Short: "Bring in lines of JSON",
		Long: `Store lines of JSON; - is the standard input. Each line is like

  {"key":"cart:7","value":"2 apples","flags":0,"expires":"2030-01-31T12:00:00Z"}

of which only key and value have to be there. What is not text is written in
base64, as key_base64 and value_base64. expires may be seconds since 1970, too.` + importKept,
		Example: `  unkai import json keys.jsonl
  zcat keys.jsonl.gz | unkai import json -`,
		Args: cobra.MinimumNArgs(1),
	}, func(_ context.Context, _ *loader.Config, args []string) (source, error) {
		return openLines(args, o.in)
	})
}

// importing gives a command the flags and the way of all imports.
func (o *outside) importing(cmd *cobra.Command, open func(ctx context.Context, cfg *loader.Config, args []string) (source, error)) *cobra.Command {
	cfg := loader.Config{Endpoints: []string{node.DefaultConfig().Listen}}
	var show, asJSON bool
	var throttle size
	f := cmd.Flags()
	f.StringSliceVar(&cfg.Endpoints, "endpoint", cfg.Endpoints, "nodes or gateways to store at, `HOST:PORT`")
	f.BoolVar(&cfg.Overwrite, "overwrite", false, "store also over keys that are there")
	f.Var(&throttle, "throttle", "store at most so many bytes in a second, like 20MiB")
	f.BoolVar(&show, "print", false, "store nothing: print what is read, as lines of JSON")
	f.BoolVar(&asJSON, "json", false, "print the account as JSON")
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if _, err := settle(f, o.env); err != nil {
			return usageError{err}
		}
		if len(cfg.Endpoints) == 0 {
			return usageError{errors.New("endpoint: name at least one")}
		}
		if err := checkAddresses("endpoint", node.DefaultConfig().Listen, cfg.Endpoints...); err != nil {
			return err
		}
		if cfg.TLS, err = clientTLS(cmd.Context(), false); err != nil {
			return err
		}
		if cfg.Login, err = memcachedLogin(cmd.Context(), cfg.Endpoints); err != nil {
			return err
		}
		ctx, left, release := o.watching(cmd.Context())
		defer release()
		from, err := open(ctx, &cfg, args)
		if err != nil {
			return err
		}
		if show {
			return errors.Join(o.printRecords(from), from.Close())
		}
		return hungUp(errors.Join(o.bringIn(ctx, left, from, cfg, &backup.Pace{Rate: int64(throttle)}, asJSON), from.Close()), cfg.TLS)
	}
	return o.introduced(cmd)
}
