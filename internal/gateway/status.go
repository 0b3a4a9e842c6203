package gateway

import (
	"time"

	"unkai"
	"unkai/internal/admin"
	"unkai/internal/certs"
	"unkai/internal/memcache"
	"unkai/internal/node/status"
)

func (p *Gateway) openAdmin() {
	if p.http != nil {
		p.admin = admin.Start(p.certs.WrapListener(p.http, certs.PortHTTP, admin.MaxConns), admin.Config{Snapshot: p.snapshot, Clients: p.server, Authenticator: p.guard, Hosts: append([]string{p.cfg.HTTP, p.cfg.Listen}, p.cfg.HTTPHosts...), Log: p.cfg.Log}, p.fail)
	}
}

// server is where operations go in; nil before there is a cluster.
func (p *Gateway) server() *memcache.Server {
	if p.gateway.Load() == nil {
		return nil
	}
	return p.clients
}

func (p *Gateway) closeAdmin() error {
	switch {
	case p.admin != nil:
		return p.admin.Close()
	case p.http != nil:
		return p.http.Close()
	}
	return nil
}

// state is why the gateway does not serve, or "".
func (p *Gateway) state() string {
	switch {
	case p.stops.Load():
		return "stopping"
	case p.gateway.Load() == nil:
		return "looking for the cluster"
	case p.reached() == 0:
		return "no node of the cluster can be reached"
	}
	return ""
}

// reached is how many members are connected.
func (p *Gateway) reached() (n int) {
	for _, id := range p.follower.Topology().NodeIDs() {
		if p.port.IsAlive(id) {
			n++
		}
	}
	return n
}

func (p *Gateway) snapshot() admin.Snapshot {
	s := admin.Snapshot{
		Gateway: true, Version: p.cfg.Version, Uptime: time.Since(p.began), HTTP: addrOf(p.http), Listen: p.cfg.Listen, State: p.state(), TLS: p.certs.Status(),
	}
	if s.State != "" {
		return s
	}
	top := p.follower.Topology()
	s.Clock, s.Problem, s.ForeignAddresses = p.clock.Status(), p.follower.Problem(), p.follower.ForeignAddresses()
	s.Epoch, s.Buckets = top.Epoch, top.Buckets
	s.N, s.R, s.W = top.Quorum()
	s.Clients, s.MaxConns = p.clients.Stats(), p.cfg.MaxConns
	s.Operations = status.RouterStats(p.gateway.Load())
	s.Links = status.LinkStats(top.NodeIDs(), p.port.IsAlive, func(unkai.NodeID) time.Duration { return 0 }, p.port)
	return s
}
