// Package workloadcmd implements the commands that run a workload against a cluster: bench measures its speed, and
// verify checks its consistency.
package workloadcmd

import (
	"github.com/spf13/cobra"

	"unkai/internal/cli/command"
)

// Commands returns the commands that run a workload.
func Commands(app *command.App) []*cobra.Command {
	return []*cobra.Command{newBenchCommand(app), newVerifyCommand(app)}
}
