package adminclient

import (
	"context"
	"net/http"
	"strings"
)

// isGateway reports whether the server's list of routes is a gateway's. Every release serves that
// list without authentication.
func (c Client) isGateway(ctx context.Context) bool {
	r, err := c.WithLogin(nil).fetchOnce(ctx, http.MethodGet, "/", nil)
	routes := string(r.Body)
	return err == nil && r.Status == http.StatusOK &&
		strings.Contains(routes, "\n/v1/status") && !strings.Contains(routes, "\n/v1/nodes")
}

// HostPort returns the address without the scheme and slash of a URL copied from a browser.
func (c Client) HostPort() string {
	return strings.TrimSuffix(strings.TrimPrefix(strings.TrimPrefix(c.Address, "https://"), "http://"), "/")
}
