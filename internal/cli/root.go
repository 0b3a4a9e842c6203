package cli

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

func (o *outside) rootCommand() *cobra.Command {
	root := &cobra.Command{
		Use:   "unkai",
		Short: "A distributed, durable key-value store that speaks the memcached protocol",
		Long:  "Unkai is a distributed, durable key-value store that speaks the memcached\nprotocol.",
		Example: "  # Start a node that stores its data in ./unkai-data\n" +
			"  unkai serve\n\n" +
			"  # In another terminal, write and read a key\n" +
			"  printf 'set k 0 0 5\\r\\nhello\\r\\nget k\\r\\nquit\\r\\n' |\n" +
			"    curl -s telnet://127.0.0.1:11211\n\n" +
			"  # Check its health and measure its throughput\n" +
			"  unkai status\n" +
			"  unkai bench",
		Version:               thisBuild().String(),
		SilenceErrors:         true,
		SilenceUsage:          true,
		DisableFlagsInUseLine: true,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return nil
			}
			err := fmt.Errorf("unknown command %q", args[0])
			if near := cmd.SuggestionsFor(args[0]); len(near) > 0 {
				best := nearest(args[0], near)
				if best == "" {
					best = near[0]
				}
				err = fmt.Errorf("%w; did you mean %q?", err, best)
			}
			return err
		},
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	root.SuggestionsMinimumDistance = 2
	root.SetVersionTemplate("{{.Version}}\n")
	root.AddCommand(o.serveCommand(), o.gatewayCommand(), o.devCommand(), o.statusCommand(), o.nodesCommand(), o.topCommand(), o.locateCommand(), o.explainCommand(), o.keysCommand(), o.findCommand(), o.slowCommand(), o.verifyCommand(), o.introduced(newBenchCommand()), o.versionCommand(), completionCommand())
	root.AddCommand(o.planCommand(), o.jobsCommand(), o.jobCommand(), o.autoReplaceCommand(), o.namespaceCommand(), o.indexCommand(), o.userCommand(), o.upgradeCommand(), o.repairCommand(), o.placementCommand(), o.importCommand(), o.backupCommand(), o.restoreCommand(), o.exportCommand())
	root.AddCommand(o.errandCommands()...)
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		var unknown *pflag.NotExistError
		if errors.As(err, &unknown) {
			if near := nearest(unknown.GetSpecifiedName(), settingNames(cmd.Flags())); near != "" {
				err = fmt.Errorf("%w; did you mean --%s?", err, near)
			}
			if below := unknown.GetSpecifiedShortnames(); below != "" && below[0] >= '0' && below[0] <= '9' {
				err = fmt.Errorf("-%s: negative numbers are not allowed", below)
			}
		}
		return usageError{err}
	})
	root.SetUsageFunc(printUsage)
	markUsage(root)
	askTLS(root)
	return root
}

// markUsage makes wrong arguments a mistake in usage, in every command.
func markUsage(cmd *cobra.Command) {
	if check := cmd.Args; check != nil {
		cmd.Args = func(cmd *cobra.Command, args []string) error {
			if err := check(cmd, args); err != nil {
				return usageError{wanted(cmd, args, err)}
			}
			return nil
		}
	}
	for _, c := range cmd.Commands() {
		markUsage(c)
	}
}

// wanted says how a command is called that was given too many arguments, or too few.
func wanted(cmd *cobra.Command, args []string, err error) error {
	_, takes, _ := strings.Cut(cmd.Use, " ")
	switch {
	case cmd.HasSubCommands():
		return err // about their names
	case takes == "":
		return fmt.Errorf("unexpected argument %q: this command takes no arguments", args[0])
	case !strings.Contains(err.Error(), "arg(s)"):
		return err // about what they say
	}
	err = fmt.Errorf("wrong number of arguments; usage: '%s %s'", cmd.CommandPath(), takes)
	if strings.Contains(takes, "NODE") || strings.Contains(takes, "OLD") {
		err = fmt.Errorf("%w; 'unkai nodes' lists the nodes", err)
	}
	return err
}
