package bulkcmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"unkai/internal/base/humanize"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
	"unkai/internal/node"
	"unkai/internal/tools/migrate/redis"
)

// printAssessment implements 'unkai import redis --check', which stores nothing. It reports which commands and
// sampled keys of a Redis server Unkai would refuse with its default limits. It returns an error unless the
// server is compatible.
func printAssessment(ctx context.Context, app *command.App, r *redis.Reader, address string, asJSON bool) error {
	defaults := node.DefaultConfig()
	a, err := r.Assess(ctx, defaults.MaxValue, defaults.MaxConns)
	if err != nil {
		return explainRedisError(address, err)
	}
	if err := app.PrintResult(asJSON, a, formatAssessment(a)); err != nil || a.Compatible {
		return err
	}
	var advice string
	switch {
	case len(a.Commands)+len(a.SkippedKeys) > 0:
		advice = "keep the refused commands and keys in Redis, and see docs/REDIS.md"
	case len(a.Obstacles) > 0:
		advice = "remove the obstacles, and see docs/MIGRATION.md"
	default:
		advice = "run the application's tests against Unkai, and switch only if 'unkai nodes' lists no refusals"
	}
	return errors.New("the check did not pass; " + advice)
}

func formatAssessment(a *redis.Assessment) string {
	var b strings.Builder
	addSection := func(title string, lines []string) {
		if len(lines) > 0 {
			b.WriteString("\n" + title + ":\n")
		}
		for _, line := range lines {
			b.WriteString(render.Wrap("  "+humanize.Printable(line), "    ") + "\n")
		}
	}
	switch {
	case len(a.Commands)+len(a.SkippedKeys) > 0:
		b.WriteString("Unkai would refuse some of this server's commands or keys.\n")
	case len(a.Obstacles) > 0:
		b.WriteString("An import with --follow would fail.\n")
	case len(a.Unverified) > 0:
		b.WriteString("The check cannot tell whether the application works with Unkai.\n")
	case len(a.Flags) > 0:
		b.WriteString("Found nothing that prevents a switch, if you set the flags below.\n")
	default:
		b.WriteString("Found nothing that prevents a switch.\n")
	}
	var types, refused, flags []string
	for _, name := range slices.Sorted(maps.Keys(a.Types)) {
		use := a.Types[name]
		types = append(types, fmt.Sprintf("%s: %s, up to %s",
			name, humanize.Plural(int(use.Keys), "key"), humanize.Bytes(use.MaxBytes)))
	}
	for _, name := range slices.Sorted(maps.Keys(a.SkippedKeys)) {
		refused = append(refused, name+": "+humanize.Plural(int(a.SkippedKeys[name]), "key"))
	}
	for _, example := range a.Examples {
		refused = append(refused, "for example "+example)
	}
	for _, f := range a.Flags {
		flags = append(flags, f.Flag+": "+f.Reason)
	}
	fmt.Fprintf(&b, "Sampled %d of %s in run %s.\n", a.Sampled, humanize.Plural(int(a.Keys), "key"), a.Run)
	addSection("Refused commands", formatCommandUses(a.Commands))
	addSection("Refused keys", refused)
	addSection("Obstacles to --follow", a.Obstacles)
	addSection("To test with the application", a.Unverified)
	addSection("Flags for nodes and gateways", flags)
	addSection("Warnings", a.Warnings)
	addSection("Refused commands that usually only tools send", formatCommandUses(a.ToolCommands))
	addSection("Supported types", types)
	addSection("Not checked", a.Unseen)
	return b.String()
}

func formatCommandUses(uses []redis.CommandUse) (lines []string) {
	for _, use := range uses {
		line := use.Name + ": " + humanize.Plural(int(use.Calls), "call")
		if use.Feature != "" {
			line += " (" + use.Feature + ")"
		}
		lines = append(lines, line)
	}
	return lines
}
