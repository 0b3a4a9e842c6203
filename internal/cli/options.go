package cli

import (
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/base/setting"
	"unkai/internal/connect/adminclient"
	"unkai/internal/connect/netclient"
	"unkai/internal/node"
)

const (
	requestTimeout = adminclient.ReadTimeout
	changeTimeout  = adminclient.ChangeTimeout
	// pollInterval is the time between progress updates.
	pollInterval = adminclient.PollInterval
	// retryInterval is the time between checks of a condition that a command waits for.
	retryInterval = 250 * time.Millisecond
)

// clientOptions holds the flags that the commands which connect to a cluster share: --http, --login
// and --tls-* in client, --json and --yes.
type clientOptions struct {
	client    adminclient.Client
	json, yes bool
	// connectionOnly means that the environment can set only connectionSettings.
	connectionOnly bool
	sources        settingSources
	httpAddrs      []string // --http of a command that uses memcached ports
	adminAddrs     []string // --http of an admin command; client uses one of them
	alwaysTLS      bool     // Use TLS on those ports even without --tls-ca
	// warnNoUsers reports that the server has no users, so that --login is not used.
	warnNoUsers func()
}

// newGroupCommand adds subcommands to cmd, which itself only prints its help.
func newGroupCommand(cmd *cobra.Command, subcommands ...*cobra.Command) *cobra.Command {
	cmd.Args = cobra.NoArgs
	cmd.RunE = func(cmd *cobra.Command, _ []string) error { return cmd.Help() }
	cmd.AddCommand(subcommands...)
	return cmd
}

// adminFunc is the body of a command that uses a node's HTTP address.
type adminFunc func(ctx context.Context, opts *clientOptions, args []string) error

// newAdminCommand adds all client flags to cmd and makes run its body. The timeout limits run, but not
// the selection of an address before it. With 0, run sets its own limits.
func newAdminCommand(app *app, timeout time.Duration, cmd *cobra.Command, run adminFunc) *cobra.Command {
	opts := new(clientOptions)
	cmd.Flags().BoolVar(&opts.json, "json", false, "print JSON")
	const httpHelp = "HTTP address of a node (its --http setting)"
	return opts.bindAdmin(app, cmd, httpHelp, func(ctx context.Context, opts *clientOptions, args []string) error {
		if timeout > 0 {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, timeout)
			defer cancel()
		}
		return run(ctx, opts, args)
	})
}

// bindAdmin adds --http and the other connection flags to cmd, and makes run its body.
// With several addresses, the command probes them and prefers the first ready one. The ClusterPin rejects addresses
// of different clusters.
func (o *clientOptions) bindAdmin(app *app, cmd *cobra.Command, httpHelp string, run adminFunc) *cobra.Command {
	cmd.Flags().StringVar(&o.client.Address, "http", node.DefaultConfig().HTTP,
		httpHelp+"; a comma-separated list fails over")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		addresses := splitAddresses(o.client.Address)
		if len(addresses) == 0 || addresses[0] == off {
			return usageError{o.sources.addSource(setting.Errorf("http", "must be the address of a node, not %s", off))}
		}
		o.adminAddrs = addresses
		o.client.Cluster = new(netclient.ClusterPin)
		addresses, err := selectAddresses(cmd.Context(), app, o.client, addresses)
		if err != nil {
			return err
		}
		o.client.Address = addresses[0]
		return run(cmd.Context(), o, args)
	}
	return o.bindConnection(app, cmd)
}

// memcachedAccess validates the endpoints given for the setting name, and returns the TLS
// configuration and credentials for their memcached ports. It rejects a data directory's login file if the
// endpoints differ, because only one node accepts that login.
func (o *clientOptions) memcachedAccess(name string, endpoints []string) (cfg netclient.Config, err error) {
	if err := checkAddresses(name, node.DefaultConfig().Listen, endpoints...); err != nil {
		return cfg, err
	}
	l := o.client.Login
	if cfg.TLS, err = o.client.TLSConfig(o.alwaysTLS); err != nil || l == nil {
		return cfg, err
	}
	cfg.Username = l.Name
	cfg.Password = l.Password
	cfg.OnNoUsers = o.warnNoUsers
	return cfg, l.CheckValidAt(endpoints)
}

// printResponse prints the node's response body with --json, and text otherwise.
func (o *clientOptions) printResponse(app *app, body []byte, text string) error {
	if o.json {
		text = string(body)
	}
	return app.printf("%s", text)
}

func addVerboseFlag(cmd *cobra.Command, verbose *bool) {
	cmd.Flags().BoolVar(verbose, "verbose", false, "print all details")
}

var errJSONNeedsYes = usageError{errors.New("--json requires --yes, because it cannot prompt for confirmation")}
