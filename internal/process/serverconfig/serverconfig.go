// Package serverconfig declares the settings that a node and a gateway both have. node.Config and
// gateway.Config embed them.
//
// This package holds a shared setting's field, its default and its validation. Package clientside passes it to the
// servers, and its flag is in internal/cli/servercmd/server.go.
package serverconfig

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"

	"unkai/internal/base/setting"
	"unkai/internal/process/lifecycle"
	"unkai/internal/process/stats"
	"unkai/internal/security/certs"
	"unkai/internal/server/admin"
	"unkai/internal/server/listen"
	"unkai/internal/server/redis"
)

// Shared holds the settings of both a node and a gateway.
type Shared struct {
	// Listen is the address for memcached clients. A gateway also accepts the path of a Unix socket.
	Listen string
	// Redis configures the Redis port.
	Redis redis.Settings
	// HTTP is the address of the HTTP API, or "" for none.
	HTTP string
	// Metrics is the address that serves only metrics, service discovery and health checks, or "" for none.
	Metrics string
	// HTTPHosts are further host names that HTTP requests may use. See admin.Config.Hosts.
	HTTPHosts []string
	// Join lists the peer addresses of nodes in the cluster. One reachable node is enough.
	Join []string
	// TrustedNetwork gives other hosts the access of this one while the cluster does not require authentication.
	TrustedNetwork bool
	// TLS configures the certificates for all ports and for the connections to nodes.
	TLS certs.Settings

	lifecycle.ClientLimits

	// Version is the release that the process reports.
	Version string
	// Launch describes how the process was started. It only appears in reports.
	Launch stats.Launch
	Log    *slog.Logger
	// Bind and Dial, if not nil, replace TCP for all ports and for the connections to nodes. Tests
	// use them to run on an in-memory network.
	Bind func(address string) (listen.PausableListener, error)
	Dial func(ctx context.Context, address string) (net.Conn, error)
}

// Default returns the default settings. Log is nil.
func Default() Shared {
	return Shared{
		Listen:       "127.0.0.1:11211",
		HTTP:         "127.0.0.1:11080",
		ClientLimits: lifecycle.DefaultClientLimits(),
	}
}

// Validate returns a setting.Error for each invalid setting. tlsPorts are the ports that --tls-optional may name. The
// caller checks Listen, which can be a Unix socket on a gateway.
func (s *Shared) Validate(tlsPorts ...string) error {
	var errs setting.Errors
	for _, address := range s.Join {
		errs.AddIfNoHostPort("join", address, "db1:11011, the --peer address of a node")
	}
	if s.HTTP != "" {
		errs.AddIfNoHostPort("http", s.HTTP, Default().HTTP)
	}
	if s.Metrics != "" {
		errs.AddIfNoHostPort("metrics", s.Metrics, ":11090")
	}
	errs = append(errs, s.ClientLimits.Validate(), s.Redis.Validate())
	errs = append(errs, admin.ValidateHosts(s.HTTPHosts), s.TLS.Validate(tlsPorts...))
	return errors.Join(errs...)
}

// OpenListener binds an address, with Bind if that is set. It returns nil if the address is empty. An error names
// the port's purpose and the flag that sets its address.
func (s *Shared) OpenListener(address, purpose, flag string) (l listen.PausableListener, err error) {
	switch {
	case address == "":
		return nil, nil
	case s.Bind != nil:
		l, err = s.Bind(address)
	default:
		l, err = listen.Open(address)
	}
	if err != nil {
		return nil, fmt.Errorf("listen for %s: %w; choose another address with %s", purpose, err, flag)
	}
	return l, nil
}
