package command

import (
	"log/slog"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// This file reports the UNKAI_* variables that have no effect, although the user probably expects one.

// NoteIgnoredVariables reports each variable that is named after one of flags, but is not among the applied settings.
func (a *App) NoteIgnoredVariables(flags *pflag.FlagSet, applied []string) {
	flags.VisitAll(func(f *pflag.Flag) {
		value, _ := a.Env(EnvName(f.Name))
		isApplied := f.Name == ConfigFlag || slices.Contains(applied, f.Name)
		if value != "" && !f.Changed && !isApplied {
			a.PrintNote("ignoring %s; this command accepts only the flag --%s", EnvName(f.Name), f.Name)
		}
	})
}

// serviceVariable matches the variables that Kubernetes and Docker define for a service whose name starts with "unkai".
var serviceVariable = regexp.MustCompile(`_(SERVICE_HOST|SERVICE_PORT\w*|PORT|PORT_\d+_\w+)$`)

// minTypoSimilarity separates a misspelled setting from the variables of scripts, such as UNKAI_VERSION.
const minTypoSimilarity = 0.75

// WarnAboutUnknownVariables logs each variable that no command reads, and that resembles a setting of cmd.
func (a *App) WarnAboutUnknownVariables(log *slog.Logger, cmd *cobra.Command) {
	known := listVariables(cmd.Root())
	for _, entry := range slices.Sorted(slices.Values(a.Environ())) {
		variable, _, _ := strings.Cut(entry, "=")
		suffix, isOurs := strings.CutPrefix(strings.ToUpper(variable), EnvName(""))
		if !isOurs || slices.Contains(known, variable) || serviceVariable.MatchString(variable) {
			continue
		}
		typed := strings.ToLower(strings.ReplaceAll(suffix, "_", "-"))
		if name := ClosestName(typed, SettingNames(cmd.Flags())); similarity(typed, name) >= minTypoSimilarity {
			log.Warn("ignoring an unknown environment variable", "variable", variable, "similar", EnvName(name),
				"hint", "correct its name, or unset it")
		}
	}
}

// listVariables returns the variables of each flag of cmd and its subcommands.
// A flag has two, such as UNKAI_LISTEN and UNKAI_DEFAULT_LISTEN. The second ranks below the configuration file.
func listVariables(cmd *cobra.Command) (out []string) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) { out = append(out, EnvName(f.Name), EnvName("default-"+f.Name)) })
	for _, sub := range cmd.Commands() {
		out = append(out, listVariables(sub)...)
	}
	return out
}
