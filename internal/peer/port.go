package peer

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
)

// Config is what a Port needs.
type Config struct {
	Listener net.Listener // the Port closes it
	Self     unkai.NodeID
	// ClusterID is the id of this node's cluster, 0 as long as it is in none.
	// A node without cluster talks to all, one with a cluster to no other.
	ClusterID func() uint64
	// MinProtocolVersion is the lowest version of messages that this node speaks still, if that is
	// higher than the lowest that it knows. When it rises, connections to nodes that speak
	// none so high end; nil: it does not.
	MinProtocolVersion func() uint8
	Log                *slog.Logger // nil: none
	// Dial opens a connection; nil: over TCP.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// TLS, if not nil, is used on every connection, in both directions. Both sides have to
	// show who they are, which its VerifyConnection judges.
	TLS *tls.Config
	// TLSForHost, if not nil, takes the place of TLS with the node at a host that is dialled.
	TLSForHost func(host string) *tls.Config
	// AllowPlaintext lets nodes without TLS in, too, and talks to them: while a cluster changes to TLS.
	AllowPlaintext bool
	// OnOtherProtocol takes over incoming connections that begin with a byte which is
	// not ours, behind TLS if there is any. It reads that byte again from c, and
	// the Port neither counts nor closes c from then on. Nil: they are closed.
	OnOtherProtocol func(first byte, c net.Conn)
	// MaxIncoming bounds the connections of other nodes; 0: 1024. MaxGateways is the same for
	// gateways; 0: there may be none.
	MaxIncoming, MaxGateways int
	// Gateway says that this process is no node but a gateway: it asks and is never asked,
	// needs no Listener, and its connections are quiet while nothing is asked.
	Gateway bool
	// OnConnChange, if not nil, hears that a node is connected, or is not any more. It must not block.
	OnConnChange func()
	// IsGateway, if not nil, reports whether the other side has proven, by TLS, to be a gateway:
	// that opens no way for nodes.
	IsGateway func(tls.ConnectionState) bool
}

// Transport is the real Network.
type Transport struct {
	cfg      Config
	server   *tls.Config
	run      uint64
	clock    *clock
	late     silence // this node's own lateness
	handlers [256]Handler
	requests sync.Pool
	knowing  sync.Mutex                               // who may change peers
	peers    atomic.Pointer[map[unkai.NodeID]*remote] // copied on write
	kept     atomic.Pointer[map[unkai.NodeID]bool]    // see Keep; nil: all
	down     atomic.Int64

	shut   func() error  // closes the listener
	grace  time.Duration // for what is to be answered before the end
	hungUp chan struct{} // a connection of another node has ended

	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu       sync.Mutex
	closed   bool
	out      map[*outbound]struct{}
	in       map[*inbound]struct{}
	claims   map[claimant]*claim
	accepted int                  // connections of other nodes, all those in a handshake too
	gateways int                  // connections of gateways
	said     map[string]time.Time // whom the log knows to have been turned away, and why
	total    Stats
}

var _ Network = (*Transport)(nil)

// Open makes a Port, which can call; it answers from Start on.
func Open(cfg Config) (*Transport, error) {
	if cfg.Self == 0 || cfg.Listener == nil && !cfg.Gateway || cfg.ClusterID == nil {
		return nil, errors.New("opening the peer port: a listener, a node ID and a cluster are required")
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.Dial == nil {
		var d net.Dialer
		cfg.Dial = func(ctx context.Context, addr string) (net.Conn, error) { return d.DialContext(ctx, "tcp", addr) }
	}
	if cfg.OnConnChange == nil {
		cfg.OnConnChange = func() {}
	}
	if cfg.MaxIncoming == 0 {
		cfg.MaxIncoming = 1024
	}
	var run [8]byte
	if _, err := rand.Read(run[:]); err != nil {
		return nil, fmt.Errorf("opening the peer port: %w", err)
	}
	p := &Transport{
		cfg: cfg, run: binary.LittleEndian.Uint64(run[:]), clock: newClock(),
		out: map[*outbound]struct{}{}, in: map[*inbound]struct{}{}, claims: map[claimant]*claim{}, said: map[string]time.Time{},
	}
	if p.server = cfg.TLS; cfg.TLS != nil && cfg.IsGateway != nil {
		p.server = cfg.TLS.Clone()
		p.server.VerifyConnection = func(s tls.ConnectionState) error {
			if cfg.IsGateway(s) {
				return nil
			}
			return cfg.TLS.VerifyConnection(s)
		}
	}
	p.grace = time.Second
	p.shut, p.hungUp = func() error { return nil }, make(chan struct{}, 1)
	if cfg.Listener != nil {
		p.shut = sync.OnceValue(cfg.Listener.Close)
	}
	p.peers.Store(&map[unkai.NodeID]*remote{})
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.wg.Go(p.watch)
	return p, nil
}

// Handle gives the questions of a kind to h. It is used before Start.
func (p *Transport) Handle(k Kind, h Handler) { p.handlers[k] = h }

// Start lets others in.
func (p *Transport) Start() {
	if p.cfg.Listener != nil {
		p.wg.Go(p.accept)
	}
}

// Call asks another node; see Network.
func (p *Transport) Call(to unkai.NodeID, c *Call) {
	switch r := (*p.peers.Load())[to]; {
	case len(c.Body) > MaxBodyLen:
		c.end(ErrTooLarge)
	case r != nil && r.call(c):
	default:
		p.down.Add(1)
		if r != nil {
			r.down.Add(1)
		}
		c.end(ErrUnreachable)
	}
}

// IsAlive reports whether this node is connected to that one, or has no reason to doubt that it
// could be; see Keep.
func (p *Transport) IsAlive(id unkai.NodeID) bool { return p.BootID(id) != 0 }

// BootID is which run of a node is there; see Network.
func (p *Transport) BootID(id unkai.NodeID) uint64 {
	if id == p.cfg.Self {
		return p.run
	}
	if o := p.connected(id); o != nil {
		return o.theirRun
	}
	if r := (*p.peers.Load())[id]; r != nil {
		if run := r.presumed.Load(); run != r.left.Load() {
			return run
		}
	}
	return 0
}

// SupportsReads reports whether this node is connected to that one, and may ask it for Reads.
func (p *Transport) SupportsReads(id unkai.NodeID) bool {
	o := p.connected(id)
	return o != nil && o.newest >= readsVersion
}

// SupportsSharedDigest reports whether a node, as it was connected last, can say whether it holds the same as
// another one.
func (p *Transport) SupportsSharedDigest(id unkai.NodeID) bool {
	r := (*p.peers.Load())[id]
	return r != nil && r.newest.Load() >= sameVersion
}

// connected is the connection to a node that is there to stay; nil: there is none.
func (p *Transport) connected(id unkai.NodeID) *outbound {
	r := (*p.peers.Load())[id]
	if r == nil {
		return nil
	}
	if o := r.small.Load(); o != nil && o.up.Load() && !o.released() {
		return o
	}
	return nil
}

// SetAddr says where a node is; see Network.
func (p *Transport) SetAddr(id unkai.NodeID, addr string) {
	if id == 0 || id == p.cfg.Self {
		return
	}
	p.knowing.Lock()
	defer p.knowing.Unlock()
	old := *p.peers.Load()
	r := old[id]
	if r != nil && addr != "" { // as it is told again and again
		r.moveTo(addr)
		return
	}
	peers := maps.Clone(old)
	switch {
	case r != nil:
		delete(peers, id)
		r.cancel()
	case addr != "":
		r = newRemote(p, id, addr)
		if p.stays(id) && r.open() == nil {
			return
		}
		peers[id] = r
	}
	p.peers.Store(&peers)
}

// Discover asks who is at an address; see Network. This node itself is not an
// error.
func (p *Transport) Discover(ctx context.Context, addr string) (unkai.NodeID, error) {
	c, err := p.dial(ctx, addr, meeting, 0)
	if errors.Is(err, errYourself) {
		return p.cfg.Self, nil
	}
	if err != nil {
		return 0, err
	}
	_ = c.Close()
	p.SetAddr(c.theirs.self, addr)
	return c.theirs.self, nil
}

// MarkStopping says that a run of another node is about to end: it is asked nothing any more, and
// when it has answered what it was asked, the connections to it are closed. Run 0 takes that
// back.
func (p *Transport) MarkStopping(id unkai.NodeID, run uint64) {
	if r := (*p.peers.Load())[id]; r != nil {
		r.left.Store(run)
		if run != 0 {
			p.clock.wake()
		}
	}
}

// WaitForDisconnects lets nobody in any more, and waits until all others have closed their connections to
// this node, which they do when they were told that it ends; see Release.
func (p *Transport) WaitForDisconnects(ctx context.Context) {
	_ = p.shut() // Close reports it
	for {
		p.mu.Lock()
		n := len(p.in)
		p.mu.Unlock()
		if n == 0 {
			return
		}
		select {
		case <-p.hungUp:
		case <-ctx.Done():
			return
		}
	}
}

// Close ends all connections. What others have asked is answered before, for up to a second;
// calls that are open end as lost.
func (p *Transport) Close() error {
	p.mu.Lock()
	if p.closed {
		p.mu.Unlock()
		return nil
	}
	p.closed = true
	for i := range p.in {
		i.finish()
	}
	for o := range p.out {
		o.abort(errStopped)
	}
	p.mu.Unlock()
	err := p.shut()
	p.cancel()
	timer := time.AfterFunc(p.grace, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		for i := range p.in {
			i.abort(errStopped)
		}
	})
	p.wg.Wait()
	timer.Stop()
	if err != nil {
		return fmt.Errorf("closing the peer port: %w", err)
	}
	return nil
}

// add counts o among the connections and runs f, unless the Port is closed.
func (p *Transport) add(o *outbound, f func()) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return false
	}
	p.out[o] = struct{}{}
	p.clock.wake() // calls may be in it already
	p.wg.Go(f)
	return true
}

// remove forgets o, and keeps what it counted.
func (p *Transport) remove(o *outbound) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.out, o)
	o.addTo(&p.total)
}
