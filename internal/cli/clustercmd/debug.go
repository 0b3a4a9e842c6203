package clustercmd

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"unkai/internal/base/atomicfile"
	"unkai/internal/base/humanize"
	"unkai/internal/cli/bugreport"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
)

func newDebugCommand(app *command.App) *cobra.Command {
	var withKeys bool
	cmd := command.NewAdmin(app, &cobra.Command{
		Use:   "debug FILE",
		Short: "Write an archive for a bug report",
		Long: `Write a gzipped tar archive with the status, settings, events, metrics and Go
profiles of every reachable node and gateway. The command lists the processes
that it could not reach, and still exits with 0. It takes a few seconds.

The archive holds no password, private key or value. It holds the names of keys
only with --keys. It does hold addresses, usernames and the prefixes of
namespaces and indexes. It lacks the logs; attach them separately.

The command requires the operate permission. It never replaces a file.`,
		Example: "  unkai debug unkai-debug.tar.gz\n  unkai debug unkai-debug.tar.gz --keys",
		Args:    cobra.ExactArgs(1),
	}, func(ctx context.Context, opts *command.Options, args []string) error {
		return runDebug(ctx, app, opts, args[0], withKeys)
	})
	cmd.Flags().BoolVar(&withKeys, "keys", false, "include the names of hot, slow and failed keys")
	command.MarkCommandLineOnly(cmd.Flags(), "keys")
	return cmd
}

func runDebug(ctx context.Context, app *command.App, opts *command.Options, path string, withKeys bool) error {
	if path == "" || path == "-" {
		return command.UsageErrorf("name a file, such as unkai-debug.tar.gz")
	}
	if _, err := os.Lstat(path); err == nil {
		return command.UsageErrorf("%s exists: choose another name", path)
	}
	ctx, interrupted, release := app.WithSignals(ctx)
	defer release()
	collector := &bugreport.Collector{
		Client: opts.Client,
		Others: slices.DeleteFunc(slices.Clone(opts.AdminAddrs), func(a string) bool {
			return a == opts.Client.Address
		}),
		WithKeys: withKeys,
		OnProgress: func(done, all int) {
			app.ShowProgress(fmt.Sprintf("%s  %d of %d processes",
				render.ProgressBar(float64(done)/float64(all)), done, all))
		},
	}
	summary, err := writeArchive(ctx, collector, path)
	app.ShowProgress("")
	if err != nil && ctx.Err() != nil {
		return interrupted("interrupted: no file was written")
	}
	if err != nil {
		return err
	}
	for _, text := range summary.Missing {
		app.PrintErr("%s\n", render.Wrap("Warning: not collected: "+humanize.Printable(text), "  "))
	}
	return app.PrintResult(opts.JSON, summary, fmt.Sprintf("wrote %s: %s, %s\n",
		path, humanize.Plural(summary.Nodes, "node"), humanize.Plural(summary.Gateways, "gateway")))
}

// writeArchive gives the file its name only when it is complete.
func writeArchive(ctx context.Context, c *bugreport.Collector, path string) (summary *bugreport.Summary, err error) {
	err = atomicfile.Write(path, 0o600, func(w io.Writer) (err error) {
		summary, err = c.Write(ctx, w)
		return err
	})
	return summary, err
}
