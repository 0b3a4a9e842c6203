package main

import (
	"context"
	"fmt"
	"net/url"
	"strings"

	"github.com/spf13/cobra"
)

func (o *outside) findCommand() *cobra.Command {
	values := false
	cmd := o.askingFor(0, &cobra.Command{
		Use:   "find PREFIX FIELD=VALUE...",
		Short: "Find keys by what their values hold",
		Long: `List the keys that begin with a prefix and whose JSON values have a field with some value.
In place of = may stand >, >=, < or <=, in quotes, as shells have a meaning for them; of a
list one element is enough, and user.name is the name in user. With several conditions all
hold. '' stands for all keys.

Each field needs an index: see unkai index add. All that was written before is found, and
nothing that was deleted or has expired. The output is that of unkai keys; --values adds the
values.`,
		Example: "  unkai find session: user=joe\n  unkai find cart: 'total>=100' 'total<200' --values\n  unkai find '' city=Kyoto --json",
		Args:    cobra.MinimumNArgs(2),
	}, func(ctx context.Context, address string, asJSON bool, args []string) error {
		query, where := url.Values{"prefix": {args[0]}}, ""
		o.hintPrefix(args[0])
		if values {
			query.Set("values", "true")
		}
		for _, condition := range args[1:] {
			sign := strings.IndexAny(condition, "=<>")
			if sign < 0 {
				return usageError{fmt.Errorf("%q is no condition: say FIELD=VALUE, or one of >= > <= < in place of the =", condition)}
			}
			if strings.HasPrefix(condition[sign:], "==") {
				o.hint("one = is enough: %s asks for a text that begins with =", printable(condition))
			}
			if !strings.HasPrefix(condition, ".") { // else it may be a word that means something else there
				condition = "." + condition
			}
			where += "&" + url.QueryEscape(condition)
		}
		return o.listKeys(ctx, address, query, where, asJSON)
	})
	cmd.Flags().BoolVar(&values, "values", false, "print the values too, each behind its key")
	return cmd
}
