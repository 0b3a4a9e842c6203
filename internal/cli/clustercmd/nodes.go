package clustercmd

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/base/sliceutil"
	"unkai/internal/base/wait"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
	"unkai/internal/connect/adminclient"
)

func newNodesCommand(app *command.App) *cobra.Command {
	wait, verbose := 0, false
	cmd := command.NewAdmin(app, &cobra.Command{
		Use:   "nodes",
		Short: "List nodes with their state and storage use",
		Long: "Show the cluster's fault tolerance, and list each node with its state, bucket\n" +
			"count and storage use. Nodes that need attention come first.\n\n" +
			"--verbose lists nodes by ID and adds these columns, among others:\n" +
			"  SHARE  buckets stored, as a percentage of the node's target for its weight\n" +
			"  FIRST  buckets for which the node is the first replica\n" +
			"  RTT    round-trip time from the node at --http\n" +
			"  QUEUE  requests from the node at --http that await a response\n\n" +
			"--wait 3 waits until three nodes are up and have received their buckets. It\n" +
			"also waits for the node at --http to start. It fails at once if that node\n" +
			"rejects the login.\n\n" +
			"The exit code is 4 if some keys are unavailable.",
		Example: `  unkai nodes
  unkai nodes --wait 3
  unkai nodes --http 127.0.0.1:11080 --json`,
		Args: cobra.NoArgs,
	}, func(ctx context.Context, opts *command.Options, _ []string) error {
		if err := waitForNodes(ctx, app, opts.Client, wait); err != nil {
			return err
		}
		n, body, err := opts.Client.Nodes(ctx)
		if err != nil {
			return err
		}
		text := render.NodeList(&n, app.Terminal)
		if verbose {
			text = render.VerboseNodeList(&n)
		}
		if err := opts.PrintResponse(app, body, text); err != nil {
			return err
		}
		return checkAvailable(n.FaultTolerance)
	})
	command.AddVerboseFlag(cmd, &verbose)
	cmd.Flags().IntVar(&wait, "wait", 0, "wait until this many nodes are up and have received their buckets")
	return cmd
}

// waitReportInterval is how often a command with --wait prints what it is waiting for.
const waitReportInterval = 10 * time.Second

// waitForNodes waits until want nodes are ready, and periodically reports what is missing.
func waitForNodes(ctx context.Context, app *command.App, client adminclient.Client, want int) error {
	start := time.Now()
	var lastReport time.Duration
	for want > 0 {
		n, _, err := client.Nodes(ctx)
		if command.IsPermanentError(err) {
			return err
		}
		reason := ""
		if err != nil {
			reason = err.Error()
		} else if ready := countReadyNodes(&n); ready < want {
			reason = fmt.Sprintf("%d of %d nodes are up and have their buckets", ready, want)
		} else {
			return nil
		}
		if waited := time.Since(start); waited-lastReport > waitReportInterval {
			lastReport = waited
			app.PrintErr("%s; waited %v so far\n", reason, waited.Round(time.Second))
		}
		if wait.Sleep(ctx, command.RetryInterval) != nil {
			return ctx.Err()
		}
	}
	return nil
}

// countReadyNodes counts the nodes that are alive, attached and report no problem. It returns 0 while a job runs,
// buckets migrate or keys are unavailable.
func countReadyNodes(n *api.NodeList) int {
	if n.Migrating > 0 || n.Unavailable > 0 || n.Job != nil {
		return 0
	}
	return sliceutil.Count(n.Nodes, func(m api.Node) bool {
		return m.Alive && m.State == "attached" && m.Problem == ""
	})
}

// fetchNames returns the names of all nodes, or nil if the request fails.
func fetchNames(ctx context.Context, client adminclient.Client) render.Names {
	all, _, err := client.Nodes(ctx)
	if err != nil {
		return nil
	}
	return render.NamesOf(all.Nodes)
}
