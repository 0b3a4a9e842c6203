// Package keycmd implements the commands that read, write and list keys: get, set, delete, keys and find.
package keycmd

import (
	"github.com/spf13/cobra"

	"unkai/internal/cli/command"
)

// Commands returns the commands that read, write and list keys.
func Commands(app *command.App) []*cobra.Command {
	return []*cobra.Command{
		newGetCommand(app), newSetCommand(app), newDeleteCommand(app), newKeysCommand(app), newFindCommand(app),
	}
}
