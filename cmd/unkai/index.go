package main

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

const indexesPage = "/v1/indexes"

func (o *outside) indexCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "index",
		Short: "Choose by which fields of their values keys can be found",
		Long: `Have keys be found by what a field of their JSON values holds: unkai find asks for them.
Applications change nothing. What values hold that are no JSON they say in a header of the PUT.
docs/FINDING.md says what can be asked, and what it costs.`,
		Example: "  unkai index add session: user\n  unkai index list",
		Args:    cobra.NoArgs,
		RunE:    func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(o.addIndexCommand(), o.listIndexesCommand(), o.removeIndexCommand())
	return cmd
}

func (o *outside) addIndexCommand() *cobra.Command {
	wait := false
	cmd := o.askingFor(0, &cobra.Command{
		Use:   "add PREFIX FIELD",
		Short: "Have keys that begin with a prefix be found by a field",
		Long: `Have the keys that begin with a prefix be found by a field of their JSON values: user, or
user.name for the name in user, or . for the value itself. '' stands for all keys.

All nodes read the keys that they hold, once, and clients hardly notice; until then the
index cannot be asked. unkai index list shows how far they are, unkai job throttle holds
them back, and unkai index remove cancels it. --wait waits until it is done.

The exit code is 3 when it cannot be now: before unkai upgrade finish, or because there is
such an index.`,
		Example: "  unkai index add session: user --wait\n  unkai index add cart: items.article\n  unkai index add '' city",
		Args:    cobra.ExactArgs(2),
	}, func(ctx context.Context, address string, asJSON bool, args []string) error {
		wish := api.IndexWish{Do: "add", Prefix: args[0], Field: args[1]}
		o.hintPrefix(wish.Prefix)
		if strings.HasPrefix(wish.Field, "$.") || strings.Contains(wish.Field, "[") {
			o.hint("a field is no JSONPath: $ and [ count as parts of a name. items.article is the article of every element of items")
		}
		all, body, err := o.changeIndexes(ctx, address, &wish)
		if err == nil && wait {
			all, body, err = o.awaitIndex(ctx, address, &wish)
		}
		if err != nil {
			return err
		}
		return o.printIndexes(all, body, asJSON)
	})
	cmd.Flags().BoolVar(&wait, "wait", false, "wait until the index can be asked")
	return cmd
}

func (o *outside) listIndexesCommand() *cobra.Command {
	return o.asking(&cobra.Command{
		Use:     "list",
		Short:   "Show the indexes, and how far they are built",
		Long:    "Show the indexes, how far they are built, and what holds nodes up that do not go on.",
		Example: "  unkai index list\n  unkai index list --json",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, address string, asJSON bool, _ []string) error {
		var all api.Indexes
		body, err := page(ctx, address, indexesPage, &all)
		if err != nil {
			return err
		}
		return o.printIndexes(&all, body, asJSON)
	})
}

func (o *outside) removeIndexCommand() *cobra.Command {
	yes := false
	cmd := o.askingFor(0, &cobra.Command{
		Use:   "remove PREFIX FIELD",
		Short: "Forget an index",
		Long: `Forget an index, also one that is being built. The keys stay; nobody can ask for them by that
field any more.`,
		Example: "  unkai index remove session: user\n  unkai index remove session: user --yes",
		Args:    cobra.ExactArgs(2),
	}, func(ctx context.Context, address string, asJSON bool, args []string) error {
		if !yes {
			if err := o.confirm(fmt.Sprintf("Forget the index of %s for %s?", printable(args[1]), keysWith(args[0]))); err != nil {
				return err
			}
		}
		all, body, err := o.changeIndexes(ctx, address, &api.IndexWish{Do: "remove", Prefix: args[0], Field: args[1]})
		if err != nil {
			return err
		}
		return o.printIndexes(all, body, asJSON)
	})
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	return cmd
}

func keysWith(prefix string) string {
	if prefix == "" {
		return "all keys"
	}
	return "the keys that begin with " + printable(prefix)
}

func (o *outside) changeIndexes(ctx context.Context, address string, w *api.IndexWish) (*api.Indexes, []byte, error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	var all api.Indexes
	body, err := post(ctx, address, indexesPage, w, &all)
	return &all, body, err
}

// awaitIndex waits until an index is built at all nodes that answer.
func (o *outside) awaitIndex(ctx context.Context, address string, w *api.IndexWish) (*api.Indexes, []byte, error) {
	ctx, left, release := o.watching(ctx)
	defer release()
	defer o.redraw("")
	doors := o.doors(ctx, address)
	for {
		var all api.Indexes
		var body []byte
		err := doors.try(func(address string) (err error) {
			all = api.Indexes{}
			body, err = o.within(ctx, address, indexesPage, &all)
			return err
		})
		if ctx.Err() != nil {
			return nil, nil, left("the nodes go on building the index")
		}
		if err != nil && doors.silent() {
			return nil, nil, err
		}
		if err == nil {
			var is *api.Index
			for i := range all.Indexes {
				if x := &all.Indexes[i]; x.Prefix == w.Prefix && x.Field == w.Field {
					is = x
				}
			}
			switch {
			case is == nil:
				return nil, nil, conflict{errors.New("somebody has removed the index")}
			case is.Built >= 1:
				return &all, body, nil
			}
			o.redraw(indexProgress(is))
		}
		select {
		case <-ctx.Done():
		case <-time.After(awaitLooks):
		}
	}
}

func indexProgress(x *api.Index) string {
	text := bar(x.Built)
	if x.Left > 0 {
		text += "  " + span(x.Left) + " left"
	}
	if len(x.Waits) > 0 {
		text += "  " + x.Waits[0]
	}
	return text
}

func (o *outside) printIndexes(all *api.Indexes, body []byte, asJSON bool) error {
	if asJSON {
		return o.print("%s", body)
	}
	return o.print("%s", describeIndexes(all))
}

func describeIndexes(all *api.Indexes) string {
	if len(all.Indexes) == 0 {
		return "there are no indexes\n"
	}
	t := newTable()
	t.row("PREFIX", "FIELD", "BUILT")
	var waits []string
	for i := range all.Indexes {
		x := &all.Indexes[i]
		prefix, built := printable(x.Prefix), "yes"
		if x.Prefix == "" {
			prefix = "(all keys)"
		}
		if x.Built < 1 {
			built = fmt.Sprintf("%.0f %%", 100*min(x.Built, 0.99))
			if x.Left > 0 {
				built += ", " + span(x.Left) + " left"
			}
		}
		t.row(prefix, printable(x.Field), built)
		waits = append(waits, x.Waits...)
		if x.Unreadable > 0 {
			waits = append(waits, fmt.Sprintf("%s %s: unreadable values, counted per replica: %d\n"+
				"  queries miss values that are not JSON or are nested too deeply", prefix, printable(x.Field), x.Unreadable))
		}
	}
	text := t.String()
	slices.Sort(waits)
	for _, why := range slices.Compact(waits) {
		text += why + "\n"
	}
	if len(all.Silent) > 0 {
		text += "these nodes have not told how far they are: " + strings.Join(all.Silent, " ") + "\n"
	}
	return text
}
