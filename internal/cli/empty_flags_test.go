package cli

import (
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"unkai/internal/cli/command"
	"unkai/internal/test/testenv"
)

// The test covers future flags too. The check precedes the command, so nothing connects or starts.
func TestEmptyFlagsAreRejected(t *testing.T) {
	testenv.SkipIfShort(t)
	var checked []string
	var visit func(cmd *cobra.Command)
	visit = func(cmd *cobra.Command) {
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			isAllowed := slices.Contains(emptyFlags, f.Name) || slices.Contains(emptyFlags, cmd.Name()+" "+f.Name)
			if isAllowed || !strings.HasPrefix(f.Value.Type(), "string") {
				return
			}
			root := newRootCommand(new(command.App))
			path := strings.Fields(cmd.CommandPath())[1:]
			target, _, err := root.Find(path)
			if err != nil {
				t.Fatal(err)
			}
			target.Args = cobra.ArbitraryArgs
			target.RunE = func(*cobra.Command, []string) error { return nil }
			root.SetArgs(append(path, "--"+f.Name, ""))
			if err := root.Execute(); !command.IsUsageError(err) || !strings.Contains(err.Error(), "omit --"+f.Name) {
				t.Errorf("%s --%s '': got the error %v", cmd.CommandPath(), f.Name, err)
			}
			checked = append(checked, cmd.Name()+" "+f.Name)
		})
		for _, sub := range cmd.Commands() {
			visit(sub)
		}
	}
	visit(newRootCommand(new(command.App)))
	for _, want := range []string{"restore key", "restore prefix", "backup prefix", "gateway prefix", "serve join"} {
		if !slices.Contains(checked, want) {
			t.Errorf("the empty flag %q is accepted", want)
		}
	}
}

func TestEmptyPrefixVariableIsRejected(t *testing.T) {
	for variable, args := range map[string][]string{
		"UNKAI_PREFIX":       {"restore", t.TempDir(), "--overwrite"},
		"UNKAI_FLUSH_PREFIX": {"serve", "--check"},
	} {
		s := newTestApp()
		s.env = map[string]string{variable: ""}
		_, message := s.mustRun(t, exitUsage, args...)
		checkContains(t, "error", message, variable+" is empty")
	}
}

func TestOnlyListsAndSwitchesCanBeRepeated(t *testing.T) {
	walkCommands(newRootCommand(new(command.App)), func(path []string, cmd *cobra.Command) {
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			flag := "--" + f.Name + "=1"
			_, isList := f.Value.(pflag.SliceValue)
			want := !isList && f.Value.Type() != "bool"
			if err := rejectRepeatedFlags(cmd, []string{flag, "key", flag}); (err != nil) != want {
				t.Errorf("%v with %s twice: got the error %v", path, flag, err)
			}
			if err := rejectRepeatedFlags(cmd, []string{flag, "--", flag}); err != nil {
				t.Errorf("%v with %s as an argument: %v", path, flag, err)
			}
		})
	})
	runExpecting(t, exitFailed, "restore", t.TempDir(), "--dry-run", "--endpoints", "127.0.0.1:1") // It has no backup
	runExpecting(t, exitUsage, "gateway", "--check", "--join", "127.0.0.1:1",
		"--flush-prefix", "a:", "--flush-prefix=b:")
}
