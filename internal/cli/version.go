package cli

import (
	"github.com/spf13/cobra"

	"unkai/internal/cli/command"
)

func newVersionCommand(app *command.App) *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "version",
		Short: "Print the version",
		Example: `  unkai version
  unkai version --json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			b := command.CurrentBuild()
			return app.PrintResult(asJSON, b, b.String()+"\n")
		},
	}
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	return cmd
}
