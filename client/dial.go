package client

import (
	"context"
	"crypto/tls"
	"time"

	"unkai/internal/connect/netclient"
)

// Options configures Dial. The zero value connects without TLS and credentials.
type Options struct {
	// TLS enables TLS. Unless it sets ServerName, each node's certificate must be valid for the
	// host name or IP address at which the client reaches the node.
	TLS *tls.Config
	// Username and Password authenticate the client. A cluster without users ignores them. The client
	// does not send them to a server that identifies itself as part of another cluster. Only TLS
	// protects them from a malicious server.
	Username, Password string
	// Timeout limits Dial and each request, including its retries. The default is 10 seconds. A
	// context can end a call sooner.
	Timeout time.Duration
	// DisableRouting makes the client connect only to the addresses given to Dial. Those servers
	// forward requests to the other nodes.
	DisableRouting bool
}

// Dial connects to a cluster. addrs are the memcached addresses of some of its nodes, or of its gateways, as
// HOST:PORT or the path of a Unix socket. Dial succeeds if one of them responds. The client learns the other
// nodes from a node. If all addresses are gateways, it uses only those. ctx applies only to Dial itself.
//
// The client stays with the cluster that it first reached. Dial waits up to a second for the
// remaining addresses, and returns ErrOtherCluster if they do not all lead to that cluster.
func Dial(ctx context.Context, addrs []string, opts Options) (*Client, error) {
	backend, err := netclient.Dial(ctx, netclient.Config{
		Addrs: addrs, TLS: opts.TLS, Username: opts.Username, Password: opts.Password,
		Timeout: opts.Timeout, DisableRouting: opts.DisableRouting,
	})
	if err != nil {
		return nil, err
	}
	return New(backend), nil
}
