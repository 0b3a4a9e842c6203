// Package clientside is the part of a node or gateway that faces clients: the listeners, the servers of each
// protocol, the gate that admits requests, and the router that sends them to the replicas.
//
// A process calls the methods of [Ports] from one goroutine, in this order:
//
//  1. Bind, as early as possible, so that an address in use is reported before anything has changed.
//  2. ServeHTTP, so that health checks work during the rest of the start.
//  3. Open, and then OpenRouter with the process's own coordinator.
//  4. ServeClients. The listeners for clients stay paused until the process resumes them.
//  5. CloseClients, and Close once the process no longer needs its health checks or certificates. Both also accept
//     ports whose start has failed at any step.
package clientside

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"

	"unkai/internal/datapath/admission"
	"unkai/internal/datapath/router"
	"unkai/internal/process/lifecycle"
	"unkai/internal/process/serverconfig"
	"unkai/internal/security/auth"
	"unkai/internal/security/certs"
	"unkai/internal/server/admin"
	"unkai/internal/server/frontend"
	"unkai/internal/server/listen"
)

// Ports is the client side of one process. No field changes once it is set.
type Ports struct {
	// The listener of a disabled port is nil. So is Memcached if its address is the path of a Unix socket.
	Memcached, Redis, HTTP, Metrics listen.PausableListener

	Certs *certs.Store        // Nil without certificates
	Auth  *auth.Authenticator // The process sets it before ServeHTTP
	// Frontend is the part that all client protocols share, and also runs the key operations of the HTTP API. Open
	// creates it even if all ports are disabled.
	Frontend *frontend.Server
	Gate     *admission.Gate
	Router   *router.Router

	cfg       *serverconfig.Shared
	process   *lifecycle.Process
	cluster   Cluster
	unserved  []net.Listener // The listeners for clients that Frontend has not taken over
	apiServer *admin.Server
	exporter  *admin.Server // Serves the metrics port
}

// IsSocketPath reports whether a listen address is the path of a Unix socket.
func IsSocketPath(address string) bool { return strings.Contains(address, "/") }

// Bind loads the certificates and binds the TCP ports.
func (p *Ports) Bind(cfg *serverconfig.Shared, process *lifecycle.Process) (err error) {
	p.cfg, p.process = cfg, process
	if p.Certs, err = certs.Open(cfg.TLS, cfg.Log); err != nil {
		return err
	}
	if !IsSocketPath(cfg.Listen) {
		if p.Memcached, err = p.BindPaused(cfg.Listen, "memcached clients", "--listen"); err != nil {
			return err
		}
	}
	if p.Redis, err = p.BindPaused(cfg.Redis.Listen, "Redis clients", "--redis"); err != nil {
		return err
	}
	if p.HTTP, err = cfg.OpenListener(cfg.HTTP, "HTTP", "--http, or use --http off"); err != nil {
		return err
	}
	p.Metrics, err = cfg.OpenListener(cfg.Metrics, "metrics", "--metrics")
	return err
}

// BindPaused is Shared.OpenListener for a port that Serve will take over. The listener reserves the address, but
// refuses connections until it is resumed, so that clients try another server.
func (p *Ports) BindPaused(address, purpose, flag string) (listen.PausableListener, error) {
	l, err := p.cfg.OpenListener(address, purpose, flag)
	if l != nil {
		l.Pause()
		p.unserved = append(p.unserved, l)
	}
	return l, err
}

// KeyListeners returns the enabled TCP listeners for memcached and Redis clients.
func (p *Ports) KeyListeners() (enabled []listen.PausableListener) {
	for _, l := range []listen.PausableListener{p.Redis, p.Memcached} {
		if l != nil {
			enabled = append(enabled, l)
		}
	}
	return enabled
}

// Resume lets memcached and Redis clients connect.
func (p *Ports) Resume() error {
	for _, l := range p.KeyListeners() {
		if err := l.Resume(); err != nil {
			return fmt.Errorf("listen for clients: %w", err)
		}
	}
	return nil
}

// ServeHTTP starts the HTTP servers that are enabled. It adds the authenticator and the settings to cfg.
func (p *Ports) ServeHTTP(cfg admin.Config) {
	cfg.Authenticator = p.Auth
	cfg.Hosts = p.cfg.HTTPHosts
	cfg.ListenAddrs = append([]string{p.cfg.HTTP, p.cfg.Metrics, p.cfg.Listen}, cfg.ListenAddrs...)
	cfg.Log = p.cfg.Log
	if p.Metrics != nil {
		l := p.Certs.WrapListener(p.Metrics, certs.PortMetrics, admin.MaxMetricsConns)
		p.exporter = admin.StartMetrics(l, cfg, p.process.Fail)
	}
	if p.HTTP != nil {
		l := p.Certs.WrapListener(p.HTTP, certs.PortHTTP, admin.MaxConns)
		p.apiServer = admin.Start(l, cfg, p.process.Fail)
	}
}

// CloseClients finishes the requests in flight and closes the connections of clients.
func (p *Ports) CloseClients(ctx context.Context) (err error) {
	for _, l := range p.unserved {
		err = errors.Join(err, l.Close())
	}
	if p.Frontend != nil {
		err = errors.Join(err, p.Frontend.Shutdown(ctx))
	}
	return err
}

// Close stops the HTTP servers and the reloading of certificates.
func (p *Ports) Close() error {
	defer p.Certs.Close()
	return errors.Join(admin.Stop(p.apiServer, p.HTTP), admin.Stop(p.exporter, p.Metrics))
}
