package gateway

import (
	"time"

	"unkai/internal/admin"
	"unkai/internal/api"
	"unkai/internal/certs"
	"unkai/internal/memcache"
	"unkai/internal/stats"
)

func (p *Gateway) openAdmin() {
	if p.http != nil {
		p.admin = admin.Start(p.certs.WrapListener(p.http, certs.PortHTTP, admin.MaxConns), admin.Config{Status: p.status, Clients: p.server, Authenticator: p.guard, Hosts: append([]string{p.cfg.HTTP, p.cfg.Listen}, p.cfg.HTTPHosts...), Log: p.cfg.Log}, p.life.Fail)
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
	case p.life.IsStopping():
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

// status returns the gateway's status for /v1/status and the metrics.
func (p *Gateway) status() api.Status {
	s := stats.NewStatus(p.cfg.Version, time.Since(p.began), p.state(), p.certs.Status())
	s.Gateway, s.Addresses = true, api.Addresses{Listen: p.cfg.Listen, HTTP: addrOf(p.http)}
	if !s.Ready {
		return s
	}
	top := p.follower.Topology()
	n, r, w := top.Quorum()
	s.Epoch, s.Buckets, s.Quorum = uint32(top.Epoch), top.Buckets, &api.Quorum{N: n, R: r, W: w}
	s.Clock, s.ForeignAddresses = new(p.clock.Status()), p.follower.ForeignAddresses()
	s.Problem = stats.JoinProblems(p.follower.Problem(), &s)
	s.Clients, s.Operations = stats.Clients(p.clients, p.cfg.MaxConns), stats.Operations(p.gateway.Load())
	s.Links = stats.Links(top.NodeIDs(), p.port.IsAlive, nil, p.port)
	return s
}
