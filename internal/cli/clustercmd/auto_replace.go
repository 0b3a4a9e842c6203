package clustercmd

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
	"unkai/internal/connect/adminclient"
)

func newAutoReplaceCommand(app *command.App) *cobra.Command {
	return command.NewAdmin(app, &cobra.Command{
		Use:   "auto-replace DURATION|off",
		Short: "Configure automatic replacement of dead nodes",
		Long: "Re-replicate a node's data automatically after the node has been unreachable\n" +
			"for DURATION. \"off\" disables this. The minimum is 30 seconds, because a restart\n" +
			"can take that long.\n\n" +
			"If an empty node has joined, it replaces the dead node. Otherwise the data is\n" +
			"spread over the remaining nodes. If the node returns before the job ends, the\n" +
			"job is cancelled and the node keeps its buckets.\n\n" +
			"The cluster does not replace a node when several nodes are down, when any node\n" +
			"can still reach it, when space is short, or when fewer than N nodes would\n" +
			"remain, counting an empty node (N is the replication factor). 'unkai status'\n" +
			"shows the reason.\n\n" +
			"The setting applies to the whole cluster and takes effect immediately. You can\n" +
			"send it to any node.",
		Example: "  unkai auto-replace 30m\n  unkai auto-replace off",
		Args:    cobra.ExactArgs(1),
	}, func(ctx context.Context, opts *command.Options, args []string) error {
		after := 0.0
		if args[0] != command.Off {
			d, err := time.ParseDuration(args[0])
			if err != nil {
				return command.UsageErrorf("invalid duration %q: must be a duration such as 30m, or %s",
					args[0], command.Off)
			}
			after = d.Seconds()
		}
		action := api.JobAction{Action: "auto-replace", AutoReplaceSeconds: &after}
		j, body, err := adminclient.ControlJob.Post(ctx, opts.Client, action)
		if err != nil {
			return err
		}
		text := "automatic replacement of dead nodes: " + render.AutoReplace(j.AutoReplaceSeconds) + "\n"
		if after > 0 && j.AutoReplaceSeconds > after {
			text += args[0] + " is below the minimum, because a restart can take that long\n"
		}
		return opts.PrintResponse(app, body, text)
	})
}
