// Package clustercmd implements the commands that inspect and administer a cluster: its nodes, jobs, namespaces,
// indexes and users.
//
// Each command is in the file of its name. The commands that start a job, such as attach and detach, share change.go.
// Other packages define the terms:
//   - Package api has the reports, including plans and the next step. Package render formats them.
//   - Package core/disaster has the suspect and lost buckets of a recovery.
//   - Packages top and bugreport do the work of 'unkai top' and 'unkai debug'.
package clustercmd

import (
	"github.com/spf13/cobra"

	"unkai/internal/cli/command"
)

// Commands returns the commands that inspect and administer a cluster.
func Commands(app *command.App) []*cobra.Command {
	return append(newChangeCommands(app),
		newStatusCommand(app), newHealthCommand(app), newNodesCommand(app), newTopCommand(app), newSlowCommand(app),
		newLocateCommand(app), newExplainCommand(app), newDebugCommand(app), newPlacementCommand(app),
		newAutoReplaceCommand(app), newPlanCommand(app), newJobsCommand(app), newJobCommand(app),
		newRepairCommand(app), newRecoverCommand(app), newUpgradeCommand(app),
		newIndexCommand(app), newNamespaceCommand(app), newUserCommand(app),
	)
}
