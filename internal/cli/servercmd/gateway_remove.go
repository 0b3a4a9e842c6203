package servercmd

import (
	"cmp"
	"context"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/cli/command"
	"unkai/internal/connect/adminclient"
)

func newGatewayRemoveCommand(app *command.App) *cobra.Command {
	var req api.RemoveGatewaysRequest
	cmd := command.NewAdmin(app, &cobra.Command{
		Use:   "remove {HOST... | --all}",
		Short: "Remove stopped and lost gateways from the status",
		Long: "Remove the stopped and lost gateways of some hosts from the status, the alerts\n" +
			"and Prometheus's targets. Use it after you have scaled gateways down. Otherwise\n" +
			"a stopped gateway stays listed for an hour, and a lost one for a day. A removed\n" +
			"gateway that starts again is listed again.\n\n" +
			"The exit code is 3 if a host has only running gateways.",
		Example: "  unkai gateway remove app7 app8\n  unkai gateway remove --all",
		Args:    cobra.ArbitraryArgs,
	}, func(ctx context.Context, opts *command.Options, hosts []string) error {
		if req.All == (len(hosts) > 0) {
			return command.UsageErrorf("pass either the host names that 'unkai status' shows, or --all")
		}
		req.Hosts = hosts
		result, body, err := adminclient.RemoveGateways.Post(ctx, opts.Client, req)
		if err != nil {
			return err
		}
		text := ""
		for _, gateway := range result.Removed {
			text += "removed " + humanize.Printable(gateway.String()) + "\n"
		}
		return opts.PrintResponse(app, body, cmp.Or(text, "no gateway is stopped or lost\n"))
	})
	cmd.Flags().BoolVar(&req.All, "all", false, "remove every stopped and lost gateway")
	command.MarkCommandLineOnly(cmd.Flags(), "all")
	return cmd
}
