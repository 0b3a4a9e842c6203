package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/connect/adminclient"
	"unkai/internal/core/kv"
)

const writeHelpFooter = dashHelp + `

Exit codes:
  3  the comparison failed, and nothing changed
  4  not applied: the key or the node is unavailable, and a retry is safe
  7  the key does not exist%s
  8  in doubt: the change may or may not take effect`

func newSetCommand(app *app) *cobra.Command {
	var value api.Sibling
	var cond adminclient.Condition
	cmd := newKeyCommand(app, &cobra.Command{
		Use:   "set KEY [VALUE]",
		Short: "Store a value under a key",
		Long: `Store a value under a key. If VALUE is - or omitted, the command stores standard
input, byte for byte. It prints nothing; --json prints the new CAS unique.

For compare-and-swap, pass the CAS unique from 'unkai get --json' with --cas.

` + fmt.Sprintf(writeHelpFooter, " (only with --cas)"),
		Example: `  unkai set greeting hello
  unkai set session:42 '{"user":"ada"}' --ttl 30d
  unkai set logo < logo.png
  unkai set stock 9 --cas "$(unkai get stock --json | jq -r .cas)"`,
		Args:       cobra.RangeArgs(1, 2),
		SuggestFor: []string{"put"},
	}, func(ctx context.Context, opts *clientOptions, timeout time.Duration, args []string) (err error) {
		if cond.Absent && cond.CAS != 0 {
			return usageError{errors.New("if-absent: cannot be combined with --cas")}
		}
		if value.Value, err = readValue(app, args[1:]); err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		cas, err := opts.client.SetKey(ctx, args[0], value, cond)
		if err != nil || !opts.json {
			return explainCondition(err, cond)
		}
		return app.printJSON(newKeyOutput(args[0], cas))
	})
	f := cmd.Flags()
	f.Var((*ttlFlag)(&value.MaxAge), "ttl",
		"expire the key after this long, such as 90s, 12h or 30d; by default it never expires")
	f.Uint32Var(&value.Flags, "flags", 0, "memcached client flags to store with the value")
	f.Var((*casFlag)(&cond.CAS), "cas", "store only if the key still has this CAS unique")
	f.BoolVar(&cond.Absent, "if-absent", false, "store only if the key does not exist")
	return cmd
}

// readValue returns the optional VALUE argument, or else standard input.
func readValue(app *app, args []string) ([]byte, error) {
	if len(args) > 0 && args[0] != "-" {
		return []byte(args[0]), nil
	}
	if in, ok := app.in.(*os.File); ok && len(args) == 0 && isTerminal(in) {
		return nil, usageError{errors.New("the value is missing: pass it as an argument, or pipe it into the command")}
	}
	value, err := io.ReadAll(io.LimitReader(app.in, kv.MaxValueLen+1))
	if err != nil {
		return nil, fmt.Errorf("read the value: %w", err)
	}
	if len(value) > kv.MaxValueLen {
		return nil, fmt.Errorf("the value is larger than %d MiB, the highest possible --max-value",
			kv.MaxValueLen>>20)
	}
	return value, nil
}

// explainCondition adds the cause to a failed comparison, and returns other errors unchanged.
func explainCondition(err error, cond adminclient.Condition) error {
	switch {
	case !errors.Is(err, adminclient.ErrCompareFailed):
		return err
	case cond.Absent:
		return conflictError{fmt.Errorf("%w: the key already exists", err)}
	}
	return conflictError{fmt.Errorf("%w: the key has another CAS unique now; read it again with 'unkai get --json'",
		err)}
}
