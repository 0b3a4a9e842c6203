// Package bulkcmd implements the commands that copy keys in bulk: backup, restore, import and export.
//
// An export reads the keys as a backup does. Imports and restores share import_run.go, which passes a [recordSource]
// to package loader. Package backup defines parts, gaps, series and their snapshots.
package bulkcmd

import (
	"github.com/spf13/cobra"

	"unkai/internal/cli/command"
)

// Commands returns the commands that copy keys in bulk.
func Commands(app *command.App) []*cobra.Command {
	return []*cobra.Command{
		newBackupCommand(app), newRestoreCommand(app), newImportCommand(app), newExportCommand(app),
	}
}
