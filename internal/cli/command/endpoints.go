package command

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"unkai/internal/api"
	"unkai/internal/connect/adminclient"
	"unkai/internal/connect/netclient"
	"unkai/internal/node"
	"unkai/internal/security/certs"
	"unkai/internal/tools/migrate/loader"
)

// Commands such as bench, import and restore send keys to endpoints. An operator usually knows only the HTTP
// address of a node. This file asks that node for its memcached address, so that --http works for every command.

// BindMemcached adds the connection flags to a command that uses memcached ports. The command has
// defined the flag endpointFlag, which is endpoint or endpoints, and accepts both spellings.
func (o *Options) BindMemcached(app *App, cmd *cobra.Command, endpointFlag string) *cobra.Command {
	f := cmd.Flags()
	f.StringSliceVar(&o.HTTPAddrs, "http", []string{node.DefaultConfig().HTTP},
		"HTTP `addresses` of nodes or gateways; the command finds their memcached ports")
	f.SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		if name == "endpoint" || name == "endpoints" {
			name = endpointFlag
		}
		return pflag.NormalizedName(name)
	})
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		for i, address := range o.HTTPAddrs {
			o.HTTPAddrs[i] = ReplaceWildcard(address)
		}
		// Client.Address stays empty unless the operator has set an HTTP address other than "off".
		if o.Sources["http"] != "" && len(o.HTTPAddrs) > 0 && o.HTTPAddrs[0] != Off {
			o.Client.Address = o.HTTPAddrs[0]
		}
		return run(cmd, args)
	}
	return o.BindConnection(app, cmd)
}

// FindEndpoints replaces endpoints by the memcached addresses of the --http servers. name is the command's endpoint
// flag. It does nothing unless the http setting comes from a source of higher precedence than the endpoint setting.
// For example, --http overrides UNKAI_ENDPOINT, but UNKAI_HTTP overrides neither that variable nor --endpoint.
func (o *Options) FindEndpoints(ctx context.Context, app *App, name string, endpoints *[]string) error {
	source := o.Sources["http"]
	switch {
	case o.Sources.Precedence("http") <= o.Sources.Precedence(name):
		return nil
	case o.Client.Address == "" && source == EnvName("http"): // A server on this machine has HTTP disabled
		return nil
	case o.Client.Address == "":
		return UsageErrorf("http: must be the address of a node or gateway; otherwise pass --%s (from %s)",
			name, source)
	}
	client := o.Client
	client.Cluster = new(netclient.ClusterPin)
	addresses, err := selectAddresses(ctx, app, client, o.HTTPAddrs)
	if err != nil {
		return err
	}
	o.Client.Address = addresses[0]
	o.InheritTLS()
	*endpoints = nil
	for _, address := range addresses {
		endpoint, err := o.findEndpoint(ctx, client.At(address))
		if err != nil {
			return fmt.Errorf("%w\ncannot find the memcached port of %s; you can pass it with --%s", err, address, name)
		}
		*endpoints = append(*endpoints, endpoint)
	}
	if source != "--http" {
		app.PrintNote("using %s, because of %s", strings.Join(*endpoints, ", "), source)
	}
	return nil
}

// InheritTLS makes MemcachedAccess return a TLS configuration if an address of --http starts with https://.
func (o *Options) InheritTLS() {
	o.alwaysTLS = slices.ContainsFunc(o.HTTPAddrs, func(a string) bool { return strings.HasPrefix(a, "https://") })
}

// findEndpoint returns the memcached address of the node or gateway that client leads to.
func (o *Options) findEndpoint(ctx context.Context, client adminclient.Client) (string, error) {
	server, _, err := adminclient.Identify.Get(ctx, client)
	if err != nil && client.Login != nil {
		// A restore may log in as a user that it has yet to create, while the cluster still accepts anonymous clients.
		if anonymous, _, retryErr := adminclient.Identify.Get(ctx, client.WithLogin(nil)); retryErr == nil {
			server, err = anonymous, nil
		}
	}
	if err != nil {
		return "", err
	}
	endpoint, err := deriveEndpoint(client.HostPort(), &server)
	if err != nil || server.Gateway {
		return endpoint, err
	}
	// With port forwarding, another server may listen at the reported address. Compare the node ID in its statistics
	// (kai_node), and send it the credentials only if it demands them.
	access, err := o.MemcachedAccess("http", []string{endpoint})
	if err != nil {
		return "", err
	}
	access.Cluster = client.Cluster
	stats, _, err := loader.RequestStats(ctx, &netclient.Config{TLS: access.TLS}, endpoint, "stats")
	if errors.Is(err, loader.ErrLoginRequired) && access.Username != "" {
		stats, _, err = loader.RequestStats(ctx, &access, endpoint, "stats")
	}
	switch {
	case err != nil:
		return "", fmt.Errorf("the node reports the memcached address %s: %s",
			endpoint, certs.SuggestTLS(err, access.TLS).Error())
	case stats["kai_node"] != server.Node:
		return "", fmt.Errorf("the node reports the memcached address %s, but another server listens there", endpoint)
	}
	return endpoint, nil
}

// deriveEndpoint returns the memcached address of a server that responded at httpAddr.
func deriveEndpoint(httpAddr string, server *api.Identity) (string, error) {
	listen := server.Addresses.Listen
	host, port, err := net.SplitHostPort(listen)
	if err != nil || strings.Contains(listen, "/") {
		return "", fmt.Errorf("the server has no TCP port for memcached clients: it listens on %q", listen)
	}
	usedHost, usedPort, _ := net.SplitHostPort(httpAddr) // The request succeeded, so it is valid
	httpHost, httpPort, _ := net.SplitHostPort(server.Addresses.HTTP)
	switch {
	case server.Gateway && usedPort != httpPort: // A gateway has no ID that findEndpoint could check
		return "", errors.New("the gateway is behind a proxy or a forwarded port")
	case adminclient.IsLoopback(listen) && !adminclient.IsLoopback(httpAddr):
		return "", fmt.Errorf("the server accepts memcached clients only on its own machine, at %s", listen)
	case isWildcard(host) || host == httpHost: // Keep the host name, which a certificate may need
		host = usedHost
	}
	return net.JoinHostPort(host, port), nil
}
