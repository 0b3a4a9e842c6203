package keycmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
	"unkai/internal/connect/adminclient"
	"unkai/internal/core/kv"
)

func newDeleteCommand(app *command.App) *cobra.Command {
	var cond adminclient.Condition
	var prefix string
	cmd := newKeyCommand(app, &cobra.Command{
		Use:   "delete {KEY | --prefix PREFIX}",
		Short: "Delete a key, or all keys with a prefix",
		Long: `Delete a key, or all keys with a prefix.

With --prefix, the command shows an estimate of the number of keys and asks for
confirmation, unless you pass --yes. It needs the write permission for that
prefix. When it succeeds, every key that was written before it started is gone.
If it fails or is interrupted, some keys may remain; run it again.

If the prefix can have always-writable keys, the command warns about unreachable
nodes. They can serve the deleted keys until they reconnect.

` + fmt.Sprintf(writeHelpFooter, " (not with --prefix)"),
		Example: `  unkai delete greeting
  unkai delete stock --cas 395030006146793473
  unkai delete --prefix user:7:`,
		Args: func(cmd *cobra.Command, args []string) error {
			switch {
			case !cmd.Flags().Changed("prefix"):
				return cobra.ExactArgs(1)(cmd, args)
			case len(args) > 0 || cond.CAS != 0:
				return command.UsageErrorf("prefix: cannot be combined with a KEY or --cas")
			case prefix == "" || len(prefix) > kv.MaxKeyLen:
				return command.UsageErrorf("prefix: must have 1 to %d bytes", kv.MaxKeyLen)
			}
			return nil
		},
		SuggestFor: []string{"rm", "remove"},
	}, func(ctx context.Context, opts *command.Options, timeout time.Duration, args []string) error {
		if len(args) == 0 {
			if err := confirmDeletePrefix(ctx, app, opts, prefix, timeout); err != nil {
				return err
			}
			return deletePrefix(ctx, app, opts, prefix)
		}
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		if err := opts.Client.DeleteKey(ctx, args[0], cond); err != nil || !opts.JSON {
			return explainCondition(err, cond)
		}
		return app.PrintJSON(newKeyOutput(args[0], 0 /* cas */))
	})
	cmd.Flags().Var((*casFlag)(&cond.CAS), "cas", "delete only if the key still has this CAS unique")
	cmd.Flags().StringVar(&prefix, "prefix", "", "delete all keys that start with this prefix")
	return cmd
}

func confirmDeletePrefix(
	ctx context.Context, app *command.App, opts *command.Options, prefix string, timeout time.Duration,
) error {
	if opts.JSON && !opts.Yes {
		return command.ErrJSONNeedsYes
	}
	command.WarnAboutWildcard(app, prefix)
	if opts.JSON {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	n, err := opts.Client.EstimateDelete(ctx, prefix)
	if err != nil {
		return err
	}
	count := humanize.Plural(n.Count, "key")
	if n.Margin > 0 {
		count = "about " + count
	}
	app.PrintErr("The prefix %s has %s.\n", humanize.Printable(prefix), count)
	if opts.Yes { // deletePrefix prints the warning with the result.
		return nil
	}
	printDeleteWarning(app, n.DeleteWarning)
	return app.Confirm("Delete all keys with this prefix permanently?")
}

func printDeleteWarning(app *command.App, w api.DeleteWarning) {
	if w.Warning != "" {
		app.PrintErr("%s\n", render.Wrap("warning: "+w.Warning, "  "))
	}
}

func deletePrefix(ctx context.Context, app *command.App, opts *command.Options, prefix string) error {
	ctx, interrupted, release := app.WithSignals(ctx)
	defer release()
	var last api.DeleteProgress
	start := time.Now()
	app.ShowProgress(render.ProgressBar(0)) // The first report can take several seconds.
	err := opts.Client.DeletePrefix(ctx, prefix, func(p api.DeleteProgress) {
		last = p
		app.ShowProgress(render.Progress(p.Fraction, fmt.Sprint(p.Deleted, " keys"), time.Since(start)))
	})
	app.ShowProgress("")
	printDeleteWarning(app, last.DeleteWarning)
	incomplete := fmt.Sprintf("deleted at least %s\nrun the command again to delete the rest",
		humanize.Plural(last.Deleted, "key"))
	switch {
	case err != nil && ctx.Err() != nil:
		return interrupted("interrupted; %s", incomplete)
	case errors.Is(err, adminclient.ErrUnavailable) && last.Deleted == 0:
		return fmt.Errorf("%w\nthe delete is incomplete; run the command again", err)
	case errors.Is(err, adminclient.ErrUnavailable):
		return fmt.Errorf("%w\n%s", err, incomplete)
	case err != nil:
		return err
	}
	return app.PrintResult(opts.JSON, last, "deleted "+humanize.Plural(last.Deleted, "key")+"\n")
}
