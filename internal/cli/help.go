package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"unkai/internal/cli/render"
)

type commandGroup struct {
	title string
	names []string
}

var rootGroups = []commandGroup{
	{"Run", []string{"init", "serve", "gateway", "dev"}},
	{"Monitor", []string{"status", "health", "nodes", "top", "slow", "locate", "explain", "debug"}},
	{"Change the cluster", []string{
		"attach", "detach", "replace", "auto-replace", "replicas", "weigh", "rezone", "rebalance",
		"plan", "jobs", "job", "repair", "recover", "upgrade",
	}},
	{
		"Manage data and access",
		[]string{
			"get", "set", "delete", "keys", "find", "index", "namespace", "user", "backup", "restore", "import",
			"export",
		},
	},
	{"Tools", []string{"bench", "verify", "placement", "completion", "version", "help"}},
}

// printUsage prints the part of a command's help that follows its description. Unlike
// cobra's template, it orders commands by task and wraps flag descriptions.
func printUsage(cmd *cobra.Command) error {
	text := "Usage:\n"
	if cmd.HasParent() {
		text += "  " + cmd.UseLine() + "\n"
	}
	if cmd.HasAvailableSubCommands() {
		text += "  " + cmd.CommandPath() + " COMMAND [flags]\n" + formatCommands(cmd)
	}
	if cmd.HasExample() {
		text += "\nExamples:\n" + cmd.Example + "\n"
	}
	if cmd.HasAvailableLocalFlags() {
		text += "\nFlags:\n" + formatFlags(cmd.LocalFlags())
	}
	if cmd.HasAvailableInheritedFlags() {
		text += "\nGlobal flags:\n" + formatFlags(cmd.InheritedFlags())
	}
	if cmd.HasAvailableSubCommands() {
		text += fmt.Sprintf("\nRun '%s COMMAND --help' for details of a command.\n", cmd.CommandPath())
	}
	if _, err := fmt.Fprint(cmd.OutOrStderr(), text); err != nil {
		return fmt.Errorf("print the help: %w", err)
	}
	return nil
}

// formatCommands lists the subcommands of cmd. Those that are in no command group come last.
func formatCommands(cmd *cobra.Command) string {
	var groups []commandGroup
	if !cmd.HasParent() {
		groups = slices.Clone(rootGroups)
	}
	summaries, rest := map[string]string{}, commandGroup{title: "Commands"}
	for _, sub := range cmd.Commands() {
		summaries[sub.Name()] = sub.Short
		grouped := slices.ContainsFunc(groups, func(g commandGroup) bool {
			return slices.Contains(g.names, sub.Name())
		})
		if !grouped && sub.IsAvailableCommand() {
			rest.names = append(rest.names, sub.Name())
		}
	}
	summaries["help"] = "Show help for a command"
	if len(rest.names) > 0 {
		groups = append(groups, rest)
	}
	var b strings.Builder
	for _, g := range groups {
		b.WriteString("\n" + g.title + ":\n")
		for _, name := range g.names {
			b.WriteString(formatEntry(name, summaries[name], 16))
		}
	}
	return b.String()
}

func formatFlags(flags *pflag.FlagSet) string {
	var b strings.Builder
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Hidden {
			return
		}
		// pflag formats only whole sets, and only it knows which defaults to omit.
		single := pflag.NewFlagSet("", pflag.ContinueOnError)
		single.AddFlag(f)
		name, description, _ := strings.Cut(strings.TrimSpace(single.FlagUsages()), "   ")
		name = strings.TrimSuffix(name, "[=true|false]") // A switch is normally used without a value
		b.WriteString(formatEntry(name, description, 26))
	})
	return b.String()
}

// formatEntry returns name followed by its description, which is wrapped and starts in
// the given column. A name that reaches that column gets its own line.
func formatEntry(name, description string, column int) string {
	indent := strings.Repeat(" ", column)
	text := render.Wrap(indent+strings.Join(strings.Fields(description), " "), indent) + "\n"
	name = "  " + name
	if len(name)+2 > column {
		return name + "\n" + text
	}
	return name + text[len(name):]
}
