package keycmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/cli/command"
	"unkai/internal/connect/adminclient"
	"unkai/internal/core/kv"
	"unkai/internal/core/rediskey"
)

// DashHelp explains how to pass text that looks like a flag.
const DashHelp = "Put -- before a key or value that starts with a dash."

// newKeyCommand makes run the body of a command whose first argument is a key. Only connection
// settings come from the environment, so that no variable changes what the command writes.
func newKeyCommand(
	app *command.App, cmd *cobra.Command,
	run func(ctx context.Context, opts *command.Options, timeout time.Duration, args []string) error,
) *cobra.Command {
	opts := &command.Options{ConnectionOnly: true}
	cmd.Flags().BoolVar(&opts.JSON, "json", false, "print JSON")
	timeout := cmd.Flags().Duration("timeout", adminclient.ChangeTimeout, "how long to wait for the response")
	const httpHelp = "HTTP address of a node or gateway"
	return opts.BindAdmin(app, cmd, httpHelp, func(ctx context.Context, opts *command.Options, args []string) error {
		if len(args) > 0 && (args[0] == "" || len(args[0]) > kv.MaxKeyLen) {
			return command.UsageErrorf("invalid key: it is %d bytes long, but must be 1 to %d",
				len(args[0]), kv.MaxKeyLen)
		}
		if *timeout <= 0 {
			return command.UsageErrorf("timeout: must be greater than 0")
		}
		err := run(ctx, opts, *timeout, args)
		switch {
		case errors.Is(err, adminclient.ErrKeyNotFound):
			return fmt.Errorf("%w: %s", err, humanize.Printable(args[0]))
		case errors.Is(err, adminclient.ErrInDoubt):
			return fmt.Errorf("%w\nthe change may still take effect; read the key before you retry", err)
		}
		return err
	})
}

func newGetCommand(app *command.App) *cobra.Command {
	var siblings bool
	cmd := newKeyCommand(app, &cobra.Command{
		Use:   "get KEY",
		Short: "Print the value of a key",
		Long: `Print the value of a key, byte for byte. On a terminal, control characters are
escaped and a newline is added. --json adds the flags, the remaining TTL in
seconds (max_age) and the CAS unique for 'unkai set --cas'.

A Redis list, set or sorted set is printed with one member per line, and so is a
hash on a terminal. --json has their type, members and stored bytes.

An always-writable key can have conflicting values (siblings). To see them, pass
--siblings or --json. To replace them all, use 'unkai set --cas'.

` + DashHelp + `

Exit codes:
  4  the key or the node is unavailable
  7  the key does not exist
  9  the key has siblings, and nothing was printed`,
		Example: "  unkai get greeting\n  unkai get logo > logo.png\n  unkai get cart:7 --json",
		Args:    cobra.ExactArgs(1),
	}, func(ctx context.Context, opts *command.Options, timeout time.Duration, args []string) error {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		values, cas, err := opts.Client.GetKey(ctx, args[0])
		switch {
		case err != nil:
			return err
		case opts.JSON:
			return app.PrintJSON(newGetOutput(args[0], values, cas))
		case siblings:
			return app.Printf("%s", formatSiblings(values))
		case len(values) > 1:
			return fmt.Errorf("%w: show all %d with --siblings or --json, and replace them with 'unkai set --cas %d'",
				command.ErrSiblings, len(values), cas)
		}
		return printValue(app, values[0].Flags, values[0].Value)
	})
	cmd.Flags().BoolVar(&siblings, "siblings", false, "print each value on its own line, quoted if necessary")
	return cmd
}

// printValue prints one value. app.Printf escapes control characters, so raw output bypasses it.
func printValue(app *command.App, flags uint32, value []byte) error {
	out, isFile := app.Out.(*os.File)
	onTerminal := isFile && command.IsTerminal(out)
	// Print the members of a Redis collection. Do so for a hash only on a terminal, because scripts rely on its stored
	// bytes.
	if members := decodeMembers(flags, value); members != nil && (onTerminal || flags != rediskey.HashFlags) {
		return app.Printf("%s", formatMembers(members))
	}
	if onTerminal {
		return app.Printf("%s\n", strings.TrimSuffix(string(value), "\n"))
	}
	if _, err := app.Out.Write(value); err != nil {
		return fmt.Errorf("write the output: %w", err)
	}
	return nil
}

func formatSiblings(values []api.Sibling) string {
	var b strings.Builder
	for _, v := range values {
		b.WriteString(humanize.Printable(string(v.Value)) + "\n")
	}
	return b.String()
}

// KeyOutput is the JSON of set and delete. Text that is not UTF-8 is in the base64 field, as in an
// export.
type KeyOutput struct {
	Key       *string `json:"key,omitempty"`
	KeyBase64 []byte  `json:"key_base64,omitempty"`
	// CAS is a string, because many JSON parsers round numbers of this size.
	CAS string `json:"cas,omitempty"`
}

type valueOutput struct {
	Value       *string `json:"value,omitempty"`
	ValueBase64 []byte  `json:"value_base64,omitempty"`
	Flags       uint32  `json:"flags"`
	MaxAge      int64   `json:"max_age,omitempty"` // Remaining TTL in seconds

	Type    string         `json:"type,omitempty"` // Of a Redis hash or collection
	Members []memberOutput `json:"members,omitempty"`
}

// GetOutput is the JSON of 'unkai get'.
type GetOutput struct {
	KeyOutput
	valueOutput
	Siblings []valueOutput `json:"siblings,omitempty"` // The other values
}

func newKeyOutput(key string, cas uint64) (out KeyOutput) {
	out.Key, out.KeyBase64 = splitTextOrBinary([]byte(key))
	if cas != 0 {
		out.CAS = strconv.FormatUint(cas, 10)
	}
	return out
}

func newGetOutput(key string, values []api.Sibling, cas uint64) GetOutput {
	all := make([]valueOutput, len(values))
	for i, v := range values {
		all[i] = valueOutput{Flags: v.Flags, MaxAge: v.MaxAge}
		all[i].Value, all[i].ValueBase64 = splitTextOrBinary(v.Value)
		all[i].Members = decodeMembers(v.Flags, v.Value)
		if all[i].Members != nil {
			all[i].Type = rediskey.TypeName(v.Flags)
		}
	}
	return GetOutput{newKeyOutput(key, cas), all[0], all[1:]}
}

// splitTextOrBinary returns b as text if it is valid UTF-8, and otherwise as binary.
func splitTextOrBinary(b []byte) (text *string, binary []byte) {
	if utf8.Valid(b) {
		return new(string(b)), nil
	}
	return nil, b
}
