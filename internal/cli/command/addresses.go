package command

import (
	"context"
	"net"
	"strings"

	"unkai/internal/connect/adminclient"
)

// CheckAddresses returns a usage error for the setting name unless every address is HOST:PORT.
func CheckAddresses(name, example string, addresses ...string) error {
	for _, address := range addresses {
		if _, _, err := net.SplitHostPort(address); err != nil {
			return UsageErrorf("%s: %q is not HOST:PORT, as in %s", name, address, example)
		}
	}
	return nil
}

// splitAddresses splits a comma-separated list, and maps wildcard addresses to loopback.
func splitAddresses(list string) (addresses []string) {
	for address := range strings.SplitSeq(list, ",") {
		address = strings.TrimSpace(address)
		if address != "" {
			addresses = append(addresses, ReplaceWildcard(address))
		}
	}
	return addresses
}

// selectAddresses returns the usable ones of several HTTP addresses. If there is none, it returns
// the first, so that the command fails with its usual message and exit code.
func selectAddresses(ctx context.Context, app *App, client adminclient.Client, addresses []string) ([]string, error) {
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
		usable, skipped = addresses[:1], skipped[1:] // skipped has an error for each address, in order
	}
	for _, err := range skipped {
		app.PrintNote("skipping an address: %v", err)
	}
	return usable, nil
}
