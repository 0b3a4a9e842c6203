package keycmd

import (
	"context"
	"net/url"
	"strings"

	"github.com/spf13/cobra"

	"unkai/internal/base/humanize"
	"unkai/internal/cli/command"
)

func newFindCommand(app *command.App) *cobra.Command {
	values := false
	cmd := command.NewAdmin(app, &cobra.Command{
		Use:   "find PREFIX FIELD=VALUE...",
		Short: "Query keys by indexed fields",
		Long: "List the keys that start with PREFIX and whose JSON values match all\n" +
			"conditions. An empty prefix ('') selects all keys.\n\n" +
			"A condition is FIELD=VALUE, or uses >, >=, < or <= instead of =. Quote < and >\n" +
			"to protect them from the shell. Write a nested field as user.name. An array\n" +
			"matches if any of its elements matches.\n\n" +
			"Each field needs a secondary index; see 'unkai index add'. For strong keys, a\n" +
			"query sees every write acknowledged before it started, and never returns\n" +
			"deleted or expired keys.\n\n" +
			"If some values with PREFIX could not be indexed, the command prints the keys\n" +
			"that it found, and exits with 1.\n\n" +
			"The output has the same format as 'unkai keys'. --values adds the values.",
		Example: "  unkai find session: user=joe\n  unkai find cart: 'total>=100' 'total<200' --values\n  unkai find '' city=Kyoto --json",
		Args:    cobra.MinimumNArgs(2),
	}, func(ctx context.Context, opts *command.Options, args []string) error {
		query, where := url.Values{"prefix": {args[0]}}, ""
		command.WarnAboutWildcard(app, args[0])
		if values {
			query.Set("values", "true")
		}
		for _, condition := range args[1:] {
			sign := strings.IndexAny(condition, "=<>")
			if sign < 0 {
				return command.UsageErrorf(
					"invalid condition %q: must be FIELD=VALUE, or use >=, >, <= or < instead of =",
					condition)
			}
			if strings.HasPrefix(condition[sign:], "==") {
				app.PrintNote("use a single =; %s matches a string that starts with =", humanize.Printable(condition))
			}
			if !strings.HasPrefix(condition, ".") { // The dot keeps a field from being taken for a query parameter
				condition = "." + condition
			}
			where += "&" + url.QueryEscape(condition)
		}
		return listKeys(ctx, app, opts, query, where, nil /* ranges */)
	})
	cmd.Flags().BoolVar(&values, "values", false, "print each key's value after the key")
	return cmd
}
