package sim

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"

	"unkai/internal/core/kv"
	"unkai/internal/gateway"
	"unkai/internal/server/listen"
	"unkai/internal/server/redis"
	"unkai/internal/server/redis/script"
)

const (
	memcacheAddr = "127.0.0.1:11211"
	redisAddr    = "127.0.0.1:6379"
	numGateways  = 2
)

// ports are the client ports of one boot of a node, or of a gateway.
type ports struct {
	host     *host
	memcache *pipeListener
	redis    *pipeListener
	crashed  atomic.Bool // The process still runs, but its replies do not count
}

func newPorts(h *host) *ports {
	return &ports{host: h, memcache: newPipeListener(), redis: newPipeListener()}
}

func (p *ports) bind(address string) (listen.PausableListener, error) {
	if address == redisAddr {
		return p.redis, nil
	}
	return p.memcache, nil
}

func newRedisSettings() redis.Settings {
	return redis.Settings{Listen: redisAddr, Scripts: script.NewEngine()}
}

// pipeListener accepts in-memory connections.
type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
	isOpen atomic.Bool
}

func newPipeListener() *pipeListener {
	return &pipeListener{conns: make(chan net.Conn), closed: make(chan struct{})}
}

// dial returns nil if the listener refuses connections.
func (l *pipeListener) dial() net.Conn {
	if l.IsPaused() {
		return nil
	}
	client, server := net.Pipe()
	select {
	case l.conns <- server:
		return client
	case <-l.closed:
		return nil
	}
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (l *pipeListener) Resume() error {
	l.isOpen.Store(true)
	return nil
}

func (l *pipeListener) Pause()         { l.isOpen.Store(false) }
func (l *pipeListener) IsPaused() bool { return !l.isOpen.Load() }
func (l *pipeListener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)} }

// startGateways starts a gateway beside each of the first nodes. A gateway shares the distance, the
// partitions and the stalls of its host, but does not crash with the node.
func (sim *Simulation) startGateways() (stop func()) {
	ctx, cancel := context.WithTimeout(context.Background(), settleTimeout)
	defer cancel()
	var running []*gateway.Gateway
	for _, h := range sim.hosts[:numGateways] {
		p := newPorts(h)
		g, err := gateway.Start(ctx, sim.newGatewayConfig(p))
		if err != nil {
			sim.fail(fmt.Errorf("start a gateway: %w", err))
			break
		}
		running = append(running, g)
		sim.gatewayPorts = append(sim.gatewayPorts, p)
	}
	return func() {
		for _, g := range running {
			if err := g.Stop(context.Background()); err != nil {
				sim.fail(fmt.Errorf("stop a gateway: %w", err))
			}
		}
	}
}

func (sim *Simulation) newGatewayConfig(p *ports) gateway.Config {
	cfg := gateway.DefaultConfig()
	cfg.Listen = memcacheAddr
	cfg.HTTP = ""
	cfg.Redis = newRedisSettings()
	cfg.Bind = p.bind
	cfg.Log = sim.newLogger("gateway", p.host)
	for _, h := range sim.hosts {
		cfg.Join = append(cfg.Join, h.addr)
	}
	cfg.Network = func(self kv.NodeID) gateway.Network {
		e := sim.newEndpoint(p.host)
		e.isGateway = true
		e.register(self)
		sim.runOnBus(0, "boot gateway", func() { sim.gateways = append(sim.gateways, e) })
		return e
	}
	return cfg
}
