package clustercmd

import (
	"context"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/cli/command"
)

func newAdmitHostsCommand(app *command.App) *cobra.Command {
	req := api.UserRequest{Action: "admit-hosts"}
	cmd := command.NewAdmin(app, &cobra.Command{
		Use:   "admit-hosts [HOST...]",
		Short: "Let hosts run a node or gateway without a key",
		Long: `Let hosts run a node or gateway without a peer key or certificate. Every process
on such a host can then read and change all keys. HOST is an IP address or a
range. Members need no entry, and a node with --peer-key or --tls-ca ignores the
entries unless "peer" is in --tls-optional.`,
		Example: "  unkai user admit-hosts 10.0.0.7 10.0.1.0/24\n  unkai user admit-hosts --gateways",
		Args:    cobra.ArbitraryArgs,
	}, func(ctx context.Context, opts *command.Options, args []string) error {
		if len(args) == 0 && !req.GatewayHosts {
			return command.UsageErrorf("name a host, or pass --gateways")
		}
		req.Hosts = args
		return changeAndPrintUsers(ctx, app, opts, &req)
	})
	cmd.Flags().BoolVar(&req.GatewayHosts, "gateways", false, "admit the hosts of the gateways that are running")
	command.MarkCommandLineOnly(cmd.Flags(), "gateways")
	return cmd
}

func newRevokeHostsCommand(app *command.App) *cobra.Command {
	return command.NewAdmin(app, &cobra.Command{
		Use:   "revoke-hosts HOST...",
		Short: "Undo admit-hosts",
		Long: `Remove hosts from the admitted hosts, which 'unkai user list' shows. Their
gateways without a key stop working at once. Their nodes stay members.`,
		Example: "  unkai user revoke-hosts 10.0.0.7",
		Args:    cobra.MinimumNArgs(1),
	}, func(ctx context.Context, opts *command.Options, args []string) error {
		return changeAndPrintUsers(ctx, app, opts, &api.UserRequest{Action: "revoke-hosts", Hosts: args})
	})
}
