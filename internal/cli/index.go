package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/api"
)

const indexesPath = "/v1/indexes"

func (o *app) indexCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "index",
		Short: "Manage secondary indexes",
		Long: "Manage secondary indexes. An index lets 'unkai find' query keys by a field of\n" +
			"their JSON values, with no change to the applications that write them. For\n" +
			"values that are not JSON, a client can supply index terms in a header of its\n" +
			"HTTP PUT request.",
		Example: "  unkai index add session: user\n  unkai index list",
		Args:    cobra.NoArgs,
		RunE:    func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(o.addIndexCommand(), o.listIndexesCommand(), o.removeIndexCommand())
	return cmd
}

func (o *app) addIndexCommand() *cobra.Command {
	wait := false
	cmd := o.askingFor(0, &cobra.Command{
		Use:   "add PREFIX FIELD",
		Short: "Create an index on a field of the keys with a prefix",
		Long: "Create an index on FIELD of the JSON values whose keys start with PREFIX. Write\n" +
			"a nested field as user.name, and the whole value as a single dot. An empty\n" +
			"prefix ('') selects all keys.\n\n" +
			"Each node builds the index in the background by scanning its keys once. Queries\n" +
			"on the index fail until it is built. Use 'unkai index list' to see the\n" +
			"progress, 'unkai job throttle' to slow the build, and 'unkai index remove' to\n" +
			"cancel it.\n\n" +
			"The exit code is 3 if the index already exists, or if the cluster first needs\n" +
			"'unkai upgrade finish'.",
		Example: "  unkai index add session: user --wait\n  unkai index add cart: items.article\n  unkai index add '' city",
		Args:    cobra.ExactArgs(2),
	}, func(ctx context.Context, address string, asJSON bool, args []string) error {
		req := api.IndexRequest{Action: "add", Prefix: args[0], Field: args[1]}
		o.warnAboutWildcard(req.Prefix)
		if strings.HasPrefix(req.Field, "$.") || strings.Contains(req.Field, "[") {
			o.printNote("a field is not a JSONPath, so $ and [ are treated as part of its name; items.article selects the " +
				"article of every element of items")
		}
		all, body, err := o.changeIndexes(ctx, address, &req)
		if err == nil && wait {
			all, body, err = o.waitForIndex(ctx, address, &req)
		}
		if err != nil {
			return err
		}
		return o.printIndexes(all, body, asJSON)
	})
	cmd.Flags().BoolVar(&wait, "wait", false, "wait until the index is built")
	return cmd
}

func (o *app) listIndexesCommand() *cobra.Command {
	return o.asking(&cobra.Command{
		Use:     "list",
		Short:   "List indexes and their build progress",
		Long:    "List the indexes, their build progress, and the reason for any stalled build.",
		Example: "  unkai index list\n  unkai index list --json",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, address string, asJSON bool, _ []string) error {
		var all api.IndexList
		body, err := page(ctx, address, indexesPath, &all)
		if err != nil {
			return err
		}
		return o.printIndexes(&all, body, asJSON)
	})
}

func (o *app) removeIndexCommand() *cobra.Command {
	yes := false
	cmd := o.askingFor(0, &cobra.Command{
		Use:   "remove PREFIX FIELD",
		Short: "Drop an index",
		Long: "Drop an index, or cancel its build. The keys are not affected, but you can no\n" +
			"longer query them by that field.",
		Example: "  unkai index remove session: user\n  unkai index remove session: user --yes",
		Args:    cobra.ExactArgs(2),
	}, func(ctx context.Context, address string, asJSON bool, args []string) error {
		if !yes {
			if err := o.confirm(fmt.Sprintf("Drop the index on %s for %s?", Printable(args[1]), describeKeys(args[0]))); err != nil {
				return err
			}
		}
		all, body, err := o.changeIndexes(ctx, address, &api.IndexRequest{Action: "remove", Prefix: args[0], Field: args[1]})
		if err != nil {
			return err
		}
		return o.printIndexes(all, body, asJSON)
	})
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	return cmd
}

func describeKeys(prefix string) string {
	if prefix == "" {
		return "all keys"
	}
	return "keys that start with " + Printable(prefix)
}

func (o *app) changeIndexes(ctx context.Context, address string, req *api.IndexRequest) (*api.IndexList, []byte, error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	var all api.IndexList
	body, err := post(ctx, address, indexesPath, req, &all)
	return &all, body, err
}

// waitForIndex waits until all reachable nodes have built an index.
func (o *app) waitForIndex(ctx context.Context, address string, req *api.IndexRequest) (*api.IndexList, []byte, error) {
	ctx, interrupted, release := o.withSignals(ctx)
	defer release()
	defer o.showProgress("")
	cluster := o.newFailoverClient(ctx, address)
	for {
		var all api.IndexList
		var body []byte
		err := cluster.try(func(address string) (err error) {
			all = api.IndexList{}
			body, err = o.within(ctx, address, indexesPath, &all)
			return err
		})
		if ctx.Err() != nil {
			return nil, nil, interrupted("the index build continues in the background")
		}
		if err != nil && cluster.hasTimedOut() {
			return nil, nil, err
		}
		if err == nil {
			var index *api.Index
			for i := range all.Indexes {
				if x := &all.Indexes[i]; x.Prefix == req.Prefix && x.Field == req.Field {
					index = x
				}
			}
			switch {
			case index == nil:
				return nil, nil, conflictError{errors.New("the index was removed during the build")}
			case index.Progress >= 1:
				return &all, body, nil
			}
			o.showProgress(formatIndexProgress(index))
		}
		select {
		case <-ctx.Done():
		case <-time.After(retryInterval):
		}
	}
}

func formatIndexProgress(x *api.Index) string {
	text := ProgressBar(x.Progress)
	if x.SecondsLeft > 0 {
		text += "  " + Duration(x.SecondsLeft) + " left"
	}
	if len(x.WaitReasons) > 0 {
		text += "  " + x.WaitReasons[0]
	}
	return text
}

func (o *app) printIndexes(all *api.IndexList, body []byte, asJSON bool) error {
	if asJSON {
		return o.printf("%s", body)
	}
	return o.printf("%s", formatIndexes(all))
}

func formatIndexes(all *api.IndexList) string {
	if len(all.Indexes) == 0 {
		return "no indexes\n"
	}
	t := NewTable()
	t.AddRow("PREFIX", "FIELD", "BUILT")
	var waits []string
	for i := range all.Indexes {
		x := &all.Indexes[i]
		prefix, built := Printable(x.Prefix), "yes"
		if x.Prefix == "" {
			prefix = "(all keys)"
		}
		if x.Progress < 1 {
			built = fmt.Sprintf("%.0f %%", 100*min(x.Progress, 0.99))
			if x.SecondsLeft > 0 {
				built += ", " + Duration(x.SecondsLeft) + " left"
			}
		}
		t.AddRow(prefix, Printable(x.Field), built)
		waits = append(waits, x.WaitReasons...)
		if x.Unreadable > 0 {
			waits = append(waits, fmt.Sprintf("%s %s: unreadable values, counted per replica: %d\n"+
				"  queries miss values that are not JSON or are nested too deeply", prefix, Printable(x.Field), x.Unreadable))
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
