package clustercmd

import (
	"context"
	"os"

	"github.com/spf13/cobra"

	"unkai/internal/base/wait"
	"unkai/internal/cli/command"
	"unkai/internal/cli/top"
	"unkai/internal/connect/adminclient"
)

func newTopCommand(app *command.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "top",
		Short: "Show live throughput and latency per node",
		Long: "Show a live view of cluster health, fault tolerance, job progress, and each\n" +
			"node's throughput and latency. Press ? for the keys that sort the table and\n" +
			"show details.\n\n" +
			"The command polls each node at its own HTTP address. If that fails, the node's\n" +
			"rates lag by up to 25 seconds. The totals include the clients of gateways.\n\n" +
			"If the output is not a terminal, the command prints one snapshot and exits.",
		Example: "  unkai top\n  unkai top --http 10.0.0.1:11080\n  unkai top | head",
		Args:    cobra.NoArgs,
	}
	const httpHelp = "HTTP address of any node"
	run := func(ctx context.Context, opts *command.Options, _ []string) error {
		return runTop(ctx, app, opts.Client)
	}
	return new(command.Options).BindAdmin(app, cmd, httpHelp, run)
}

// runTop shows the live view on a terminal. Otherwise it prints one snapshot. That takes two polls, because
// rates are the differences between counters.
func runTop(ctx context.Context, app *command.App, client adminclient.Client) error {
	ctx, interrupted, release := app.WithSignals(ctx)
	defer release()
	first, err := top.Poll(ctx, client, nil /* prev */)
	if err != nil {
		return err
	}
	if out, ok := app.Out.(*os.File); ok && command.IsTerminal(out) {
		return top.Watch(ctx, client, first)
	}
	if wait.Sleep(ctx, top.FirstInterval) != nil {
		return interrupted("interrupted before the first rates were measured")
	}
	next, err := top.Poll(ctx, client, first)
	if err != nil {
		return err
	}
	return app.Printf("%s\n", top.Snapshot(first, next))
}
