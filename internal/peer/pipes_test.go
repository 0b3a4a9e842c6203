package peer_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/peer"
)

// pipeNetwork is an in-memory network for use with synctest.
type pipeNetwork struct {
	mu    sync.Mutex
	hosts map[string]*pipeHost
}

// pipeHost is a node's listener and dialer. While it is frozen, all its connections stall, like
// those of a stopped process.
type pipeHost struct {
	net    *pipeNetwork
	addr   string
	in     chan net.Conn
	closed chan struct{}
	once   sync.Once

	mu     sync.Mutex
	thawed chan struct{} // Closed while not frozen
	dials  atomic.Int64
}

func newPipeNetwork() *pipeNetwork { return &pipeNetwork{hosts: map[string]*pipeHost{}} }

func (n *pipeNetwork) addHost(addr string) *pipeHost {
	p := &pipeHost{net: n, addr: addr, in: make(chan net.Conn), closed: make(chan struct{}), thawed: make(chan struct{})}
	close(p.thawed)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.hosts[addr] = p
	return p
}

func (p *pipeHost) freeze() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.thawed = make(chan struct{})
}

func (p *pipeHost) thaw() {
	p.mu.Lock()
	defer p.mu.Unlock()
	close(p.thawed)
}

func (p *pipeHost) gate() chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.thawed
}

func (p *pipeHost) Accept() (net.Conn, error) {
	select {
	case c := <-p.in:
		return &freezableConn{Conn: c, host: p, closed: make(chan struct{})}, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *pipeHost) Close() error {
	p.once.Do(func() { close(p.closed) })
	return nil
}

func (p *pipeHost) Addr() net.Addr { return &net.UnixAddr{Name: p.addr} }

func (p *pipeHost) dial(ctx context.Context, addr string) (net.Conn, error) {
	p.dials.Add(1)
	p.net.mu.Lock()
	to := p.net.hosts[addr]
	p.net.mu.Unlock()
	if to == nil {
		return nil, errors.New("no such host")
	}
	local, remote := net.Pipe()
	select {
	case to.in <- remote:
		return &freezableConn{Conn: local, host: p, closed: make(chan struct{})}, nil
	case <-to.closed:
		return nil, errors.New("the listener is closed")
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// freezableConn is a connection of a pipeHost.
type freezableConn struct {
	net.Conn
	host   *pipeHost
	once   sync.Once
	closed chan struct{}
}

func (g *freezableConn) waitUntilThawed() error {
	select {
	case <-g.host.gate():
		return nil
	case <-g.closed:
		return net.ErrClosed
	}
}

func (g *freezableConn) Read(b []byte) (int, error) {
	n, err := g.Conn.Read(b)
	if perr := g.waitUntilThawed(); perr != nil {
		return 0, perr
	}
	return n, err
}

func (g *freezableConn) Write(b []byte) (int, error) {
	if err := g.waitUntilThawed(); err != nil {
		return 0, err
	}
	return g.Conn.Write(b)
}

// Close becomes visible to the other side only when the host is not frozen.
func (g *freezableConn) Close() error {
	g.once.Do(func() {
		close(g.closed)
		thawed := g.host.gate()
		go func() {
			<-thawed
			_ = g.Conn.Close()
		}()
	})
	return nil
}

// startNode is like startOnLoopback, but starts the Transport on a new host of n.
func (n *pipeNetwork) startNode(t *testing.T, self kv.NodeID, configure func(*peer.Config, *peer.Transport)) (*peer.Transport, string) {
	t.Helper()
	host := n.addHost(fmt.Sprint("host", len(n.hosts)))
	return startTransport(t, peer.Config{Listener: host, Self: self, ClusterID: cluster(7), Dial: host.dial}, configure), host.addr
}

func startOnHost(t *testing.T, host *pipeHost, self kv.NodeID, handlers map[peer.Kind]peer.Handler) *peer.Transport {
	t.Helper()
	return startTransport(t, peer.Config{Listener: host, Self: self, ClusterID: cluster(7), Dial: host.dial},
		func(_ *peer.Config, p *peer.Transport) {
			for k, h := range handlers {
				if p != nil {
					p.Handle(k, h)
				}
			}
		})
}
