package cli

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"

	"unkai/internal/connect/adminclient"
	"unkai/internal/connect/netclient"
)

// checkAddresses returns a usage error for the setting name unless every address is HOST:PORT.
func checkAddresses(name, example string, addresses ...string) error {
	for _, address := range addresses {
		if _, _, err := net.SplitHostPort(address); err != nil {
			return usageError{fmt.Errorf("%s: %q is not HOST:PORT, as in %s", name, address, example)}
		}
	}
	return nil
}

// localHostPort returns the address at which a local client reaches a listener. It maps a wildcard
// address to loopback.
func localHostPort(a net.Addr) (host, port string) {
	host, port, err := net.SplitHostPort(a.String())
	if err != nil {
		return a.String(), ""
	}
	if ip, err := netip.ParseAddr(host); err == nil && ip.IsUnspecified() {
		host = "127.0.0.1"
	}
	return host, port
}

// splitAddresses splits a comma-separated list, and maps wildcard addresses to loopback.
func splitAddresses(list string) (addresses []string) {
	for address := range strings.SplitSeq(list, ",") {
		address = strings.TrimSpace(address)
		if address != "" {
			addresses = append(addresses, replaceWildcard(address))
		}
	}
	return addresses
}

// selectAddresses returns the usable ones of several HTTP addresses. If there is none, it returns
// the first, so that the command fails with its usual message and exit code.
func selectAddresses(ctx context.Context, app *app, client adminclient.Client, addresses []string) ([]string, error) {
	if len(addresses) == 1 {
		return addresses, nil
	}
	if client.Login != nil {
		if err := client.Login.CheckValidAt(addresses); err != nil {
			return nil, err
		}
	}
	usable, skipped, err := client.SelectAddresses(ctx, addresses)
	if err != nil {
		return nil, err
	}
	if len(usable) == 0 {
		usable, skipped = addresses[:1], skipped[1:]
	}
	for _, err := range skipped {
		app.printNote("skipping an address: %v", err)
	}
	return usable, nil
}

// pinEndpoints keeps all connections of cfg with one cluster. It returns an error if the endpoints already lead to
// several.
func pinEndpoints(ctx context.Context, cfg *netclient.Config, endpoints []string) error {
	cfg.Cluster = new(netclient.ClusterPin)
	if len(endpoints) == 1 {
		return nil
	}
	probe := *cfg
	probe.Addrs = endpoints
	probe.DisableRouting = true
	switch c, err := netclient.Dial(ctx, probe); {
	case err == nil:
		return c.Close()
	case errors.Is(err, netclient.ErrOtherCluster):
		return err
	}
	return nil // The command reports other failures when it connects
}
