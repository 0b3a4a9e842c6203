package cli

import (
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

// helpOf returns the output of 'unkai ARGS --help'.
func helpOf(t *testing.T, args ...string) string {
	t.Helper()
	s := newTestApp()
	if code := s.run(append(args, "--help")...); code != 0 {
		t.Fatalf("%v --help: exit code %d: %s", args, code, s.err.String())
	}
	return s.out.String()
}

func TestEveryCommandIsInOneGroup(t *testing.T) {
	var grouped []string
	for _, g := range rootGroups {
		grouped = append(grouped, g.names...)
	}
	commands := []string{"help"}
	for _, cmd := range (&app{}).rootCommand().Commands() {
		if !cmd.Hidden {
			commands = append(commands, cmd.Name())
		}
	}
	slices.Sort(grouped)
	slices.Sort(commands)
	if !slices.Equal(grouped, commands) {
		t.Errorf("rootGroups lists\n%v\nbut the commands are\n%v", grouped, commands)
	}
	checkContains(t, "unkai --help", helpOf(t), "\nRun:\n  serve         Run a storage node\n", "\nTools:\n")
}

func TestHelpExplainsNodesOnlyWhereTheyAreArguments(t *testing.T) {
	for command, want := range map[string]bool{"detach": true, "replace": true, "rebalance": false, "replicas": false} {
		for _, args := range [][]string{{command}, {"plan", command}} {
			if got := strings.Contains(helpOf(t, args...), "Specify a node"); got != want {
				t.Errorf("%v --help explains node arguments: %v, want %v", args, got, want)
			}
		}
	}
}

func TestHelpFitsTheTerminal(t *testing.T) {
	var visit func(cmd *cobra.Command)
	visit = func(cmd *cobra.Command) {
		for line := range strings.SplitSeq(helpOf(t, strings.Fields(cmd.CommandPath())[1:]...), "\n") {
			if Width(line) > Columns {
				t.Errorf("%s --help: %d columns: %s", cmd.CommandPath(), Width(line), line)
			}
		}
		for _, sub := range cmd.Commands() {
			visit(sub)
		}
	}
	visit((&app{}).rootCommand())
}
