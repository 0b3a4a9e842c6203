package cli

import (
	"fmt"

	"github.com/spf13/cobra"
)

func newCompletionCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "completion bash|zsh|fish",
		Short: "Print a shell completion script",
		Example: "  # bash: for this shell, then for all new shells\n" +
			"  source <(unkai completion bash)\n" +
			"  unkai completion bash > /etc/bash_completion.d/unkai\n\n" +
			"  # zsh\n" +
			"  unkai completion zsh > \"${fpath[1]}/_unkai\"\n\n" +
			"  # fish\n" +
			"  unkai completion fish > ~/.config/fish/completions/unkai.fish",
		Args:                  cobra.MatchAll(cobra.ExactArgs(1), cobra.OnlyValidArgs),
		ValidArgs:             []string{"bash", "zsh", "fish"},
		DisableFlagsInUseLine: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			root, out := cmd.Root(), cmd.OutOrStdout()
			var err error
			// Args admits only these three shells. The argument true adds descriptions to the completions.
			switch args[0] {
			case "bash":
				err = root.GenBashCompletionV2(out, true)
			case "zsh":
				err = root.GenZshCompletion(out)
			case "fish":
				err = root.GenFishCompletion(out, true)
			}
			if err != nil {
				return fmt.Errorf("write the script: %w", err)
			}
			return nil
		},
	}
}
