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
	"unkai/internal/core/kv"
)

func newLocateCommand(app *command.App) *cobra.Command {
	return command.NewAdmin(app, &cobra.Command{
		Use:   "locate KEY…",
		Short: "Show which nodes store a key",
		Long: "Show the bucket of each key, its replicas, and the replica that currently\n" +
			"coordinates it. A key in a --local namespace has a coordinator in each zone; the\n" +
			"command shows the one for the zone of the node that responds.",
		Example: `  unkai locate cart:7
  unkai locate cart:7 cart:8 --json`,
		Args: cobra.MinimumNArgs(1),
	}, func(ctx context.Context, opts *command.Options, keys []string) error {
		if err := checkKeys(keys); err != nil {
			return err
		}
		all := make([]api.Location, len(keys))
		for i, key := range keys {
			var err error
			if all[i], _, err = opts.Client.Locate(ctx, key); err != nil {
				return err
			}
		}
		if opts.JSON {
			return app.PrintJSON(all)
		}
		names := fetchNames(ctx, opts.Client)
		var b strings.Builder
		for i := range all {
			b.WriteString(formatLocation(&all[i], names))
		}
		return app.Printf("%s", b.String())
	})
}

func checkKeys(args []string) error {
	for _, key := range args {
		if n := len(key); n == 0 || n > kv.MaxKeyLen {
			return command.UsageErrorf("invalid key %q: it is %d bytes long, but must be 1 to %d",
				render.Truncate(key, 20), n, kv.MaxKeyLen)
		}
	}
	return nil
}

// formatLocation lists a key's replicas. While its bucket migrates, l.Joining is the future replica set.
func formatLocation(l *api.Location, names render.Names) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s: bucket %d\n", humanize.Printable(l.Key), l.Bucket)
	if l.Group != "" {
		fmt.Fprintf(&b, "  in the group %q\n", l.Group)
	}
	t := render.NewTable()
	replicas := slices.Concat(l.Replicas, l.Joining)
	for i, id := range replicas {
		if slices.Contains(replicas[:i], id) {
			continue
		}
		role := ""
		switch {
		case id == l.Coordinator:
			role = "  coordinator"
		case i >= len(l.Replicas):
			role = "  joining"
		}
		if len(l.Joining) > 0 && !slices.Contains(l.Joining, id) {
			role += "  leaving"
		}
		t.AddRow("  " + names.Lookup(id) + role)
	}
	b.WriteString(t.String())
	if l.Coordinator == "" {
		b.WriteString("  no replica is reachable\n")
	}
	return b.String()
}
