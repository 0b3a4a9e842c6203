package proxy

import (
	"time"

	"unkai"
	"unkai/internal/admin"
	"unkai/internal/certs"
	"unkai/internal/memcache"
	"unkai/internal/node/status"
)

func (p *Proxy) openAdmin() {
	if p.http != nil {
		p.admin = admin.Run(p.certs.Listen(p.http, certs.HTTP, admin.MaxConns), admin.Config{Snapshot: p.snapshot, Clients: p.server, Guard: p.guard, Hosts: append([]string{p.cfg.HTTP, p.cfg.Listen}, p.cfg.HTTPHosts...), Log: p.cfg.Log}, p.fail)
	}
}

// server is where operations go in; nil before there is a cluster.
func (p *Proxy) server() *memcache.Server {
	if p.gateway.Load() == nil {
		return nil
	}
	return p.clients
}

func (p *Proxy) closeAdmin() error {
	switch {
	case p.admin != nil:
		return p.admin.Close()
	case p.http != nil:
		return p.http.Close()
	}
	return nil
}

// state is why the gateway does not serve, or "".
func (p *Proxy) state() string {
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
func (p *Proxy) reached() (n int) {
	for _, id := range p.follower.Topology().IDs() {
		if p.port.Alive(id) {
			n++
		}
	}
	return n
}

func (p *Proxy) snapshot() admin.Snapshot {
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
	s.Operations = status.Operations(p.gateway.Load())
	s.Links = status.Links(top.IDs(), p.port.Alive, func(unkai.NodeID) time.Duration { return 0 }, p.port)
	return s
}
