package cli

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"unkai/internal/cli/bulkcmd"
	"unkai/internal/cli/clustercmd"
	"unkai/internal/cli/command"
	"unkai/internal/cli/keycmd"
	"unkai/internal/cli/servercmd"
	"unkai/internal/cli/workloadcmd"
)

// Main runs the command that args name and returns the exit code.
func Main(args []string) int { return run(command.NewApp(), args) }

func run(a *command.App, args []string) int { return a.Run(newRootCommand(a), args) }

func newRootCommand(a *command.App) *cobra.Command {
	a.ServerSettings = servercmd.SettingNames(a)
	root := &cobra.Command{
		Use:   "unkai",
		Short: "A distributed, durable key-value store for memcached and Redis clients",
		Long:  "Unkai is a distributed, durable key-value store that speaks the memcached and\nRedis protocols.",
		Example: "  # Start a node that stores its data in ./unkai-data\n" +
			"  unkai serve\n\n" +
			"  # In another terminal, write and read a key\n" +
			"  unkai set greeting hello\n" +
			"  unkai get greeting\n\n" +
			"  # Check its health and measure its throughput\n" +
			"  unkai status\n" +
			"  unkai bench",
		Version: command.CurrentBuild().String(),
		PersistentPreRunE: func(cmd *cobra.Command, args []string) error {
			return cmp.Or(rejectRepeatedFlags(cmd, a.Args), rejectEmptyFlags(cmd, args))
		},
		SilenceErrors:         true,
		SilenceUsage:          true,
		DisableFlagsInUseLine: true,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return nil
			}
			err := fmt.Errorf("unknown command %q", args[0])
			if suggestion := cmd.SuggestionsFor(args[0]); len(suggestion) > 0 {
				best := cmp.Or(command.ClosestName(args[0], suggestion), suggestion[0])
				err = fmt.Errorf("%w; did you mean %q?", err, best)
			}
			return err
		},
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	root.SuggestionsMinimumDistance = 2
	root.SetVersionTemplate("{{.Version}}\n")
	root.AddCommand(servercmd.Commands(a)...)
	root.AddCommand(clustercmd.Commands(a)...)
	root.AddCommand(keycmd.Commands(a)...)
	root.AddCommand(bulkcmd.Commands(a)...)
	root.AddCommand(workloadcmd.Commands(a)...)
	root.AddCommand(newVersionCommand(a), newCompletionCommand())
	root.SetFlagErrorFunc(explainFlagError)
	root.SetUsageFunc(printUsage)
	wrapArgErrors(root)
	hideUnusedYesFlags(root)
	command.RegisterEnumCompletions(root)
	return root
}

// explainFlagError turns an error from parsing the flags into a usage error that says what to change.
func explainFlagError(cmd *cobra.Command, err error) error {
	if invalid, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
		f := invalid.GetFlag()
		return command.UsageErrorf("invalid value %q for --%s: %w",
			invalid.GetValue(), f.Name, command.ExplainValueError(f, invalid.Unwrap()))
	}
	takesText := cmd.Parent() == cmd.Root() && slices.Contains(keyCommands, cmd.Name())
	if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok {
		if suggestion := command.ClosestName(unknown.GetSpecifiedName(),
			command.SettingNames(cmd.Flags())); suggestion != "" {
			err = fmt.Errorf("%w; did you mean --%s?", err, suggestion)
		}
		shorthand := unknown.GetSpecifiedShortnames()
		isNumber := shorthand != "" && shorthand[0] >= '0' && shorthand[0] <= '9'
		if isNumber && !takesText {
			err = fmt.Errorf("-%s: negative numbers are not allowed", shorthand)
		}
	}
	if takesText {
		err = fmt.Errorf("%w\n%s", err, keycmd.DashHelp)
	}
	return command.UsageError(err)
}

// wrapArgErrors makes the argument checks of cmd and its subcommands return usage errors.
func wrapArgErrors(cmd *cobra.Command) {
	if check := cmd.Args; check != nil {
		cmd.Args = func(cmd *cobra.Command, args []string) error {
			if err := check(cmd, args); err != nil {
				return command.UsageError(explainArgError(cmd, args, err))
			}
			return nil
		}
	}
	for _, c := range cmd.Commands() {
		wrapArgErrors(c)
	}
}

// explainArgError replaces cobra's error for a wrong number of arguments with the command's usage.
func explainArgError(cmd *cobra.Command, args []string, err error) error {
	_, argSyntax, _ := strings.Cut(cmd.Use, " ")
	switch {
	case cmd.HasSubCommands():
		return err // An unknown subcommand
	case argSyntax == "":
		return fmt.Errorf("unexpected argument %q: this command takes no arguments", args[0])
	case !strings.Contains(err.Error(), "arg(s)"):
		return err // An invalid argument value
	}
	err = fmt.Errorf("wrong number of arguments; usage: '%s %s'", cmd.CommandPath(), argSyntax)
	if strings.Contains(argSyntax, "NODE") || strings.Contains(argSyntax, "OLD") {
		err = fmt.Errorf("%w; 'unkai nodes' lists the nodes", err)
	}
	return err
}

// readOnlyCommands change nothing. They accept --yes like all client commands, but their help omits it.
var readOnlyCommands = []string{
	"status", "health", "nodes", "top", "locate", "explain", "debug", "plan", "jobs", "list", "upgrade", "get", "keys",
	"find", "export",
}

func hideUnusedYesFlags(cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		if f := sub.Flags().Lookup("yes"); f != nil {
			f.Hidden = slices.Contains(readOnlyCommands, sub.Name()) || cmd.Name() == "plan"
		}
		hideUnusedYesFlags(sub)
	}
}

// keyCommands are the commands whose arguments are arbitrary text. Such text can look like a flag, so
// explainFlagError adds DashHelp to their errors.
var keyCommands = []string{"get", "set", "delete"}
