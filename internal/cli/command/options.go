package command

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/base/setting"
	"unkai/internal/connect/adminclient"
	"unkai/internal/connect/netclient"
	"unkai/internal/node"
)

// RetryInterval is the time between checks of a condition that a command waits for.
const RetryInterval = 250 * time.Millisecond

// Options holds the flags that the commands which connect to a cluster share: --http, --login
// and --tls-* in Client, --json and --yes.
type Options struct {
	Client    adminclient.Client
	JSON, Yes bool
	// ConnectionOnly means that the environment can set only ConnectionSettings.
	ConnectionOnly bool
	Sources        SettingSources
	HTTPAddrs      []string // --http of a command that uses memcached ports
	AdminAddrs     []string // --http of an admin command; Client uses one of them
	alwaysTLS      bool     // Use TLS on memcached ports even without --tls-ca
	// warnNoUsers reports that the server has no users, so that --login is not used.
	warnNoUsers func()
}

// NewGroup adds subcommands to cmd, which itself only prints its help.
func NewGroup(cmd *cobra.Command, subcommands ...*cobra.Command) *cobra.Command {
	cmd.Args = cobra.NoArgs
	cmd.RunE = func(cmd *cobra.Command, _ []string) error { return cmd.Help() }
	cmd.AddCommand(subcommands...)
	return cmd
}

// adminFunc is the body of a command that uses a node's HTTP address.
type adminFunc func(ctx context.Context, opts *Options, args []string) error

// NewAdmin adds all client flags to cmd and makes run its body. Package adminclient limits the time of each request.
func NewAdmin(app *App, cmd *cobra.Command, run adminFunc) *cobra.Command {
	opts := new(Options)
	cmd.Flags().BoolVar(&opts.JSON, "json", false, "print JSON")
	return opts.BindAdmin(app, cmd, "HTTP address of a node (its --http setting)", run)
}

// BindAdmin adds --http and the other connection flags to cmd, and makes run its body.
// With several addresses, the command probes them and prefers the first ready one. The ClusterPin rejects addresses
// of different clusters.
func (o *Options) BindAdmin(app *App, cmd *cobra.Command, httpHelp string, run adminFunc) *cobra.Command {
	cmd.Flags().StringVar(&o.Client.Address, "http", node.DefaultConfig().HTTP,
		httpHelp+"; a comma-separated list fails over")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		addresses := splitAddresses(o.Client.Address)
		if len(addresses) == 0 || addresses[0] == Off {
			return UsageError(o.Sources.AddSource(setting.Errorf("http", "must be the address of a node, not %s", Off)))
		}
		o.AdminAddrs = addresses
		o.Client.Cluster = new(netclient.ClusterPin)
		addresses, err := selectAddresses(cmd.Context(), app, o.Client, addresses)
		if err != nil {
			return err
		}
		o.Client.Address = addresses[0]
		return run(cmd.Context(), o, args)
	}
	return o.BindConnection(app, cmd)
}

// MemcachedAccess validates the endpoints given for the setting name, and returns the TLS
// configuration and credentials for their memcached ports. It rejects a data directory's login file if the
// endpoints differ, because only one node accepts that login.
func (o *Options) MemcachedAccess(name string, endpoints []string) (cfg netclient.Config, err error) {
	if err := CheckAddresses(name, node.DefaultConfig().Listen, endpoints...); err != nil {
		return cfg, err
	}
	l := o.Client.Login
	if cfg.TLS, err = o.Client.TLSConfig(o.alwaysTLS); err != nil || l == nil {
		return cfg, err
	}
	cfg.Username = l.Name
	cfg.Password = l.Password
	cfg.OnNoUsers = o.warnNoUsers
	return cfg, l.CheckValidAt(endpoints)
}

// PrintResponse prints the node's response body with --json, and text otherwise.
func (o *Options) PrintResponse(app *App, body []byte, text string) error {
	if o.JSON {
		text = string(body)
	}
	return app.Printf("%s", text)
}

// AddVerboseFlag adds --verbose to cmd.
func AddVerboseFlag(cmd *cobra.Command, verbose *bool) {
	cmd.Flags().BoolVar(verbose, "verbose", false, "print all details")
}

// ErrJSONNeedsYes rejects --json in a command that would have to prompt.
var ErrJSONNeedsYes = UsageErrorf("--json requires --yes, because it cannot prompt for confirmation")
