package clustercmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
	"unkai/internal/connect/adminclient"
)

func newIndexCommand(app *command.App) *cobra.Command {
	return command.NewGroup(&cobra.Command{
		Use:   "index",
		Short: "Manage secondary indexes",
		Long: "Manage secondary indexes. An index lets 'unkai find' query keys by a field of\n" +
			"their JSON values, with no change to the applications that write them. For\n" +
			"values that are not JSON, a client can supply index terms in a header of its\n" +
			"HTTP PUT request.",
		Example: "  unkai index add session: user\n  unkai index list",
	}, newAddIndexCommand(app), newListIndexesCommand(app), newRemoveIndexCommand(app))
}

func newAddIndexCommand(app *command.App) *cobra.Command {
	wait, ifNotExists := false, false
	cmd := command.NewAdmin(app, &cobra.Command{
		Use:   "add PREFIX FIELD",
		Short: "Create an index on a field of the keys with a prefix",
		Long: "Create an index on FIELD of the JSON values whose keys start with PREFIX. Write\n" +
			"a nested field as user.name, and the whole value as a single dot. An empty\n" +
			"prefix ('') selects all keys.\n\n" +
			"Each node builds the index in the background by scanning its keys once. Queries\n" +
			"on the index fail until it is built. Use 'unkai index list' to see the\n" +
			"progress, 'unkai job throttle' to slow the build, and 'unkai index remove' to\n" +
			"cancel it.\n\n" +
			"The exit code is 3 if the index already exists and you omit --if-not-exists.",
		Example: "  unkai index add session: user --wait\n  unkai index add cart: items.article\n  unkai index add '' city",
		Args:    cobra.ExactArgs(2),
	}, func(ctx context.Context, opts *command.Options, args []string) error {
		req := api.IndexRequest{Action: "add", Prefix: args[0], Field: args[1]}
		command.WarnAboutWildcard(app, req.Prefix)
		if strings.HasPrefix(req.Field, "$.") || strings.Contains(req.Field, "[") {
			app.PrintNote(
				"a field is not a JSONPath, so $ and [ are treated as part of its name; items.article selects the " +
					"article of every element of items")
		}
		all, body, err := adminclient.ChangeIndex.Post(ctx, opts.Client, req)
		if ifNotExists && command.IsConflict(err) {
			all, body, err = acceptExistingIndex(ctx, opts.Client, &req, err)
		}
		if err == nil && wait {
			all, body, err = waitForIndex(ctx, app, opts.Client, &req)
		}
		if err != nil {
			return err
		}
		return opts.PrintResponse(app, body, formatIndexes(&all))
	})
	cmd.Flags().BoolVar(&wait, "wait", false, "wait until the index is built")
	addIfNotExistsFlag(cmd, &ifNotExists, "index")
	return cmd
}

func newListIndexesCommand(app *command.App) *cobra.Command {
	return command.NewAdmin(app, &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List indexes and their build progress",
		Long:    "List the indexes, their build progress, and the reason for any stalled build.",
		Example: "  unkai index list\n  unkai index list --json",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, opts *command.Options, _ []string) error {
		all, body, err := adminclient.Indexes.Get(ctx, opts.Client)
		if err != nil {
			return err
		}
		return opts.PrintResponse(app, body, formatIndexes(&all))
	})
}

func newRemoveIndexCommand(app *command.App) *cobra.Command {
	return command.NewAdmin(app, &cobra.Command{
		Use:   "remove PREFIX FIELD",
		Short: "Drop an index",
		Long: "Drop an index, or cancel its build. The keys are not affected, but you can no\n" +
			"longer query them by that field.",
		Example: "  unkai index remove session: user\n  unkai index remove session: user --yes",
		Args:    cobra.ExactArgs(2),
	}, func(ctx context.Context, opts *command.Options, args []string) error {
		if !opts.Yes {
			prompt := fmt.Sprintf("Drop the index on %s for %s?", humanize.Printable(args[1]), describeKeys(args[0]))
			if err := app.Confirm(prompt); err != nil {
				return err
			}
		}
		req := api.IndexRequest{Action: "remove", Prefix: args[0], Field: args[1]}
		all, body, err := adminclient.ChangeIndex.Post(ctx, opts.Client, req)
		if err != nil {
			return err
		}
		return opts.PrintResponse(app, body, formatIndexes(&all))
	})
}

func describeKeys(prefix string) string {
	if prefix == "" {
		return "all keys"
	}
	return "keys that start with " + humanize.Printable(prefix)
}

// waitForIndex waits until all reachable nodes have built an index.
func waitForIndex(
	ctx context.Context, app *command.App, client adminclient.Client, req *api.IndexRequest,
) (api.IndexList, []byte, error) {
	ctx, interrupted, release := app.WithSignals(ctx)
	defer release()
	defer app.ShowProgress("")
	var all api.IndexList
	var body []byte
	var i int
	err := adminclient.NewFailover(ctx, client).Poll(ctx, func(c adminclient.Client) (done bool, err error) {
		if all, body, err = adminclient.Indexes.Get(ctx, c); err != nil {
			return false, err
		}
		i = slices.IndexFunc(all.Indexes, func(x api.Index) bool {
			return x.Prefix == req.Prefix && x.Field == req.Field
		})
		if i < 0 || all.Indexes[i].Progress >= 1 {
			return true, nil
		}
		app.ShowProgress(formatIndexProgress(&all.Indexes[i]))
		return false, nil
	})
	switch {
	case ctx.Err() != nil:
		return api.IndexList{}, nil, interrupted("the index build continues in the background")
	case err != nil:
		return api.IndexList{}, nil, err
	case i < 0:
		return api.IndexList{}, nil, command.ConflictErrorf("the index was removed during the build")
	}
	return all, body, nil
}

func formatIndexProgress(x *api.Index) string {
	text := render.ProgressBar(x.Progress)
	if x.SecondsLeft > 0 {
		text += "  " + render.Duration(x.SecondsLeft) + " left"
	}
	if len(x.WaitReasons) > 0 {
		text += "  " + x.WaitReasons[0]
	}
	return text
}

func formatIndexes(all *api.IndexList) string {
	if len(all.Indexes) == 0 {
		return "no indexes\n"
	}
	t := render.NewTable("PREFIX", "FIELD", "BUILT")
	var waits []string
	for i := range all.Indexes {
		x := &all.Indexes[i]
		prefix, built := humanize.Printable(x.Prefix), "yes"
		if x.Prefix == "" {
			prefix = "(all keys)"
		}
		if x.Progress < 1 {
			built = fmt.Sprintf("%.0f %%", 100*min(x.Progress, 0.99)) // Never round up to 100
			if x.SecondsLeft > 0 {
				built += ", " + render.Duration(x.SecondsLeft) + " left"
			}
		}
		t.AddRow(prefix, humanize.Printable(x.Field), built)
		waits = append(waits, x.WaitReasons...)
		if x.Unreadable > 0 {
			waits = append(waits, fmt.Sprintf("%s %s: unreadable values, counted per replica: %d\n"+
				"  queries miss values that are not JSON or are nested too deeply",
				prefix, humanize.Printable(x.Field), x.Unreadable))
		}
	}
	text := t.String()
	slices.Sort(waits)
	for _, reason := range slices.Compact(waits) {
		text += reason + "\n"
	}
	if len(all.Unresponsive) > 0 {
		text += "no progress reported by: " + strings.Join(all.Unresponsive, " ") + "\n"
	}
	return text
}
