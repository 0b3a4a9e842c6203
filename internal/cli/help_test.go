package cli

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
)

// helpOf returns the output of 'unkai ARGS --help'.
func helpOf(t *testing.T, args ...string) string {
	t.Helper()
	out, _ := newTestApp().mustRun(t, exitOK, append(args, "--help")...)
	return out
}

func TestEveryCommandIsInOneGroup(t *testing.T) {
	var grouped []string
	for _, g := range rootGroups {
		grouped = append(grouped, g.names...)
	}
	commands := []string{"help"}
	for _, cmd := range newRootCommand(&command.App{}).Commands() {
		if !cmd.Hidden {
			commands = append(commands, cmd.Name())
		}
	}
	slices.Sort(grouped)
	slices.Sort(commands)
	if !slices.Equal(grouped, commands) {
		t.Errorf("rootGroups lists\n%v\nbut the commands are\n%v", grouped, commands)
	}
	checkContains(t, "unkai --help", helpOf(t), "\nRun:\n  init          Write the", "\n  serve         Run a storage node\n", "\nTools:\n")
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
			if render.Width(line) > render.Columns {
				t.Errorf("%s --help: %d columns: %s", cmd.CommandPath(), render.Width(line), line)
			}
		}
		for _, sub := range cmd.Commands() {
			visit(sub)
		}
	}
	visit(newRootCommand(&command.App{}))
}

func TestHelp(t *testing.T) {
	for _, command := range []string{"serve", "status", "version", "completion"} {
		s := newTestApp()
		if code := s.run(command, "--help"); code != 0 || s.err.String() != "" {
			t.Errorf("%s --help: %d %s", command, code, s.err.String())
		}
		golden := filepath.Join("testdata", "help-"+command+".txt")
		if *update {
			if err := os.WriteFile(golden, []byte(s.out.String()), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		want, err := os.ReadFile(golden)
		if err != nil {
			t.Fatal(err)
		}
		if got := s.out.String(); got != string(want) {
			t.Errorf("the help of %s differs from %s (run go test -update and review the diff):\n%s", command, golden, got)
		}
	}
}

func TestEveryCommandHasSummaryAndExample(t *testing.T) {
	o := &command.App{}
	root := newRootCommand(o)
	for _, cmd := range append(root.Commands(), root) {
		if cmd.Short == "" || !strings.Contains(cmd.Example, "unkai "+strings.TrimPrefix(cmd.Name(), "unkai")) {
			t.Errorf("%s: %q\n%s", cmd.CommandPath(), cmd.Short, cmd.Example)
		}
	}
	s := newTestApp()
	if code := s.run(); code != 0 {
		t.Errorf("unkai alone: %d %s", code, s.err.String())
	}
	for _, cmd := range root.Commands() {
		checkContains(t, "the help of unkai", s.out.String(), "  "+cmd.Name())
	}
}
