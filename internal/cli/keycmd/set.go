package keycmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/cli/command"
	"unkai/internal/connect/adminclient"
	"unkai/internal/core/kv"
)

const writeHelpFooter = DashHelp + `

Exit codes:
  3  the comparison failed, and nothing changed
  4  not applied: the key or the node is unavailable, and a retry is safe
  7  the key does not exist%s
  8  in doubt: the change may or may not take effect`

func newSetCommand(app *command.App) *cobra.Command {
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
	}, func(ctx context.Context, opts *command.Options, timeout time.Duration, args []string) (err error) {
		if cond.Absent && cond.CAS != 0 {
			return command.UsageErrorf("if-absent: cannot be combined with --cas")
		}
		if value.Value, err = readValue(app, args[1:]); err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		cas, err := opts.Client.SetKey(ctx, args[0], value, cond)
		if err != nil || !opts.JSON {
			return explainCondition(err, cond)
		}
		return app.PrintJSON(newKeyOutput(args[0], cas))
	})
	f := cmd.Flags()
	f.Var((*command.TTLFlag)(&value.MaxAge), "ttl",
		"expire the key after this long, such as 90s, 12h or 30d; by default it never expires")
	f.Uint32Var(&value.Flags, "flags", 0, "memcached client flags to store with the value")
	f.Var((*casFlag)(&cond.CAS), "cas", "store only if the key still has this CAS unique")
	f.BoolVar(&cond.Absent, "if-absent", false, "store only if the key does not exist")
	return cmd
}

// readValue returns the optional VALUE argument, or else standard input.
func readValue(app *command.App, args []string) ([]byte, error) {
	if len(args) > 0 && args[0] != "-" {
		return []byte(args[0]), nil
	}
	if in, ok := app.In.(*os.File); ok && len(args) == 0 && command.IsTerminal(in) {
		return nil, command.UsageErrorf("the value is missing: pass it as an argument, or pipe it into the command")
	}
	value, err := io.ReadAll(io.LimitReader(app.In, kv.MaxValueLen+1))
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
		return command.ConflictErrorf("%w: the key already exists", err)
	}
	return command.ConflictErrorf("%w: the key has another CAS unique now; read it again with 'unkai get --json'",
		err)
}

// casFlag is a flag for a CAS unique, which is never 0. It also accepts an ETag. It rejects empty
// text, so that a failed command substitution cannot make a write unconditional.
type casFlag uint64

func (c *casFlag) Set(text string) error {
	cas, err := strconv.ParseUint(strings.Trim(text, `"`), 10, 64)
	if err != nil || cas == 0 {
		return errors.New("must be the CAS unique that 'unkai get --json' prints")
	}
	*c = casFlag(cas)
	return nil
}

func (c *casFlag) String() string { return strconv.FormatUint(uint64(*c), 10) }

func (c *casFlag) Type() string { return "number" }
