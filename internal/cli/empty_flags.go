package cli

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"unkai/internal/cli/command"
)

// An empty flag usually comes from an unset shell variable, as in --prefix "$TENANT". It would select the flag's
// default, which may be all keys, another cluster or no protection. Every command therefore rejects it.

// emptyFlags lists the flags whose empty value is a setting in its own right, or only turns an optional feature off.
// A flag that applies to one command has the command's name before it.
var emptyFlags = []string{
	"home", "tls-optional", "init flush-prefix", "init default-user", "key-prefix", "bench prefix", "verify namespace",
	"serve zone", "serve metrics", "gateway metrics", "redis", "sentinel", "http-hosts", "socket-mode",
	"advertise-peer", "advertise-redis", "advertise-sentinel",
}

// rejectEmptyFlags checks the command line before any command runs.
func rejectEmptyFlags(cmd *cobra.Command, _ []string) error {
	var errs []error
	cmd.Flags().Visit(func(f *pflag.Flag) {
		isAllowed := slices.Contains(emptyFlags, f.Name) || slices.Contains(emptyFlags, cmd.Name()+" "+f.Name)
		if !isAllowed && isEmptyFlag(f) {
			errs = append(errs,
				fmt.Errorf("%s: the value is empty; check the shell's variables, or omit --%[1]s", f.Name))
		}
	})
	if len(errs) > 0 {
		return command.UsageError(errors.Join(errs...))
	}
	return nil
}

func isEmptyFlag(f *pflag.Flag) bool {
	list, isList := f.Value.(pflag.SliceValue)
	switch {
	case !isList:
		return f.Value.String() == ""
	case command.IsCommaSeparated(f):
		return strings.TrimSpace(strings.Join(list.GetSlice(), "")) == ""
	}
	return slices.Contains(list.GetSlice(), "")
}

// rejectRepeatedFlags checks that args has no flag twice that takes one value. The last one would silently win,
// although the user may have meant both. pflag keeps no count, so this parses the command line again, without setting a
// value.
func rejectRepeatedFlags(cmd *cobra.Command, args []string) error {
	if cmd.DisableFlagParsing { // Cobra's hidden completion command, whose args belong to another command
		return nil
	}
	flags := pflag.NewFlagSet(cmd.Name(), pflag.ContinueOnError)
	flags.SetNormalizeFunc(cmd.Flags().GetNormalizeFunc())
	flags.AddFlagSet(cmd.Flags())
	isGiven := map[string]bool{}
	err := flags.ParseAll(args, func(f *pflag.Flag, _ string) error {
		_, isList := f.Value.(pflag.SliceValue)
		isSwitch := f.Value.Type() == "bool"
		if isGiven[f.Name] && !isList && !isSwitch {
			return fmt.Errorf("--%s is given twice, but takes only one value", f.Name)
		}
		isGiven[f.Name] = true
		return nil
	})
	if err != nil {
		return command.UsageError(err)
	}
	return nil
}
