// Package servercmd implements the commands that set up and run servers: serve, gateway, dev and init.
//
// Nodes and gateways share their flags, startup and shutdown in server.go. Packages devcluster and provision do the
// work of 'unkai dev' and 'unkai init'.
package servercmd

import (
	"slices"

	"github.com/spf13/cobra"

	"unkai/internal/cli/command"
)

// Commands returns the commands that set up and run servers.
func Commands(app *command.App) []*cobra.Command {
	return []*cobra.Command{
		newInitCommand(app), newServeCommand(app), newGatewayCommand(app), newDevCommand(app),
	}
}

// SettingNames returns the settings that the configuration file of a node or gateway may have.
func SettingNames(app *command.App) []string {
	return slices.Concat(
		command.SettingNames(newServeCommand(app).Flags()), command.SettingNames(newGatewayCommand(app).Flags()))
}
