package clustercmd

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
	"unkai/internal/connect/adminclient"
)

// 'unkai plan' has one subcommand for each command that moves data between nodes, such as attach or detach
// (changeSpecs in change.go). Each takes the same arguments, but only prints the plan.

func newPlanCommand(app *command.App) *cobra.Command {
	plan := command.NewGroup(&cobra.Command{
		Use:   "plan",
		Short: "Preview a cluster change (dry run)",
		Long: "Preview a cluster change without making it (dry run). The plan shows how much\n" +
			"data would move, the fault tolerance before, during and after the change, and\n" +
			"the estimated duration at the current throttle.\n\n" +
			"--verbose adds the transfers between nodes and each node's storage use before,\n" +
			"after and at the peak. Sizes are estimates that assume a node's data is spread\n" +
			"evenly over its buckets.",
		Example: "  unkai plan detach 10.0.0.2:11011\n  unkai plan weigh 7f3a 3 --json",
	})
	for _, e := range changeSpecs {
		var loss lossFlags
		var verbose bool
		sub := command.NewAdmin(app, &cobra.Command{
			Use:     e.use,
			Short:   "Preview 'unkai " + strings.Fields(e.use)[0] + "'",
			Long:    "Print the plan for the following change without making it (dry run).\n\n" + e.helpText(),
			Example: "  unkai plan " + e.use,
			Args:    e.args,
		}, func(ctx context.Context, opts *command.Options, args []string) error {
			req, err := e.parseArgs(args)
			if err != nil {
				return err
			}
			req.GiveUpLost, req.DiskLost = loss.giveUpLost, loss.diskLost
			p, body, err := adminclient.PlanJob.Post(ctx, opts.Client, req)
			if err != nil {
				return err
			}
			return opts.PrintResponse(app, body, render.Plan(&p, verbose))
		})
		e.addLossFlags(sub, &loss)
		command.AddVerboseFlag(sub, &verbose)
		plan.AddCommand(sub)
	}
	return plan
}
