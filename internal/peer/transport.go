package peer

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/base/account"
	"unkai/internal/base/loglimit"
	"unkai/internal/core/kv"
	"unkai/internal/peer/positions"
)

// Config configures a Transport.
type Config struct {
	Listener net.Listener // The Transport closes it
	Self     kv.NodeID
	// Address is where other nodes reach this one. It only identifies the process in messages.
	Address string
	// ClusterID returns the ID of this node's cluster, or 0 before it has joined one. Two nodes
	// cannot connect if they have different nonzero IDs, unless the dialer's is the listener's Lineage.Alias.
	ClusterID func() uint64
	// Lineage, if set, returns the lineage to present to a dialer.
	// A lineage lists other IDs of this cluster, whose ID changes in a disaster recovery.
	Lineage func(dialer kv.NodeID, isGateway bool) Lineage
	// OnMismatch, if set, is called when a dialed node has another cluster ID.
	OnMismatch func(Mismatch)
	// Expect, if set, describes this node's cluster to a node that it dials.
	Expect func(listener kv.NodeID) Expectation
	// OnForeignDial, if set, is called when a dialer that is no known member expects a member at this address.
	OnForeignDial func(ForeignDial)
	// OnWithdraw, if set, is called once if this process yields its ID to the one at that address; see Duplicate.
	OnWithdraw func(accepted string)
	// Positions, if set, returns the tracker for a new connection. With nil, the connection carries no positions.
	Positions func() *positions.Tracker
	// MinProtocolVersion, if set, raises the lowest accepted protocol version. When it rises,
	// connections to nodes that lack that version are closed.
	MinProtocolVersion func() uint8
	Log                *slog.Logger // nil disables logging
	// Dial opens a connection. nil means TCP.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// TLS, if set, is used for inbound and outbound connections. Both sides present a certificate,
	// which its VerifyConnection checks.
	TLS *tls.Config
	// TLSForHost, if set, replaces TLS for outbound connections.
	TLSForHost func(host string) *tls.Config
	// AllowPlaintext also permits connections without TLS, while a cluster migrates to TLS.
	AllowPlaintext bool
	// MaxIncoming limits the connections from other nodes; 0 means 1024. MaxGateways limits those
	// from gateways; 0 allows none.
	MaxIncoming, MaxGateways int
	// Memory, if not nil, is charged with the queues. A small account shortens them.
	Memory *account.Account
	// Gateway marks this process as a gateway. It only sends requests, needs no Listener, and sends no periodic
	// pings on idle connections.
	Gateway bool
	// OnConnChange, if set, is called when a connection to a node opens or is lost. It must not
	// block.
	OnConnChange func()
	// IsStalled, if set, reports whether this node cannot complete writes. A full connection then rejects
	// requests instead of blocking, because heartbeats and status requests wait behind them.
	IsStalled func() bool
	// IsGateway, if set, reports whether the other side authenticated as a gateway over TLS. Such a
	// client cannot connect as a node.
	IsGateway func(tls.ConnectionState) bool
	// Admit, if set, checks each request on a connection without TLS. An error rejects the request, and a success also
	// covers the others from the same read. The dialer's ID is not authenticated, and host is invalid if the connection
	// has no IP address. Admit must not block.
	Admit func(from kv.NodeID, isGateway bool, host netip.Addr) error
	// ZoneOf, if set, returns the zone of a node, or "" if it is unknown. It must not block or call
	// the Transport. See ZoneTraffic.
	ZoneOf func(kv.NodeID) string
}

// Transport implements Network over TCP.
//
// It keeps a remote for each known node, which dials and redials that node's outbound connections
// (remote.go). It accepts the inbound connections on which other nodes send their requests (accept.go). One
// goroutine handles call deadlines, pings and idle connections (monitor.go). The package comment describes the
// path of a call.
type Transport struct {
	cfg           Config
	serverTLS     *tls.Config // Config.TLS, extended to accept gateways; nil without TLS
	bootID        uint64      // Random; identifies this process
	clock         *clock
	resolver      *resolver
	localDelay    failureDetector                       // Tracks this process's own scheduling delays
	handlers      [256]Handler                          // By Kind; constant after Start
	requests      sync.Pool                             // Of *Request
	peersMu       sync.Mutex                            // Serializes updates of peers and keepConnected
	peers         atomic.Pointer[map[kv.NodeID]*remote] // Copy-on-write
	keepConnected atomic.Pointer[map[kv.NodeID]bool]    // See KeepConnected; nil means all

	onLivenessChange atomic.Pointer[func()] // See WatchLiveness
	hasWithdrawn     atomic.Bool            // See Duplicate
	lastClientCall   atomic.Int64           // Tick; see recordClientCall

	closeListener func() error  // May be called repeatedly
	drainTimeout  time.Duration // How long Close waits for pending responses

	ctx    context.Context // Canceled by Close
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu           sync.Mutex // Guards the fields below
	closed       bool
	out          map[*outbound]struct{}
	in           map[*inbound]struct{}
	claims       map[claimKey]*idClaim
	duplicates   map[Duplicate]rejections
	nodeConns    int // Inbound, including all that are still in the handshake
	gatewayConns int
	rejectionLog loglimit.Limiter
	zoneTraffic  map[string]Traffic // By zone; see ZoneTraffic

	ownRejections  rejections // Of this process as a duplicate
	isCheckingTwin bool       // A goroutine looks for another process with this ID; stays true after a withdrawal
}

var _ Network = (*Transport)(nil)

// Open returns a Transport that can send requests. It serves requests after Start.
func Open(cfg Config) (*Transport, error) {
	lacksListener := cfg.Listener == nil && !cfg.Gateway
	if cfg.Self == 0 || lacksListener || cfg.ClusterID == nil {
		return nil, errors.New("opening the peer port: a listener, a node ID and a cluster are required")
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.OnConnChange == nil {
		cfg.OnConnChange = func() {}
	}
	cfg.MaxIncoming = cmp.Or(cfg.MaxIncoming, 1024)
	var bootID [8]byte
	_, _ = rand.Read(bootID[:]) // It never fails
	t := &Transport{
		cfg:           cfg,
		serverTLS:     cfg.TLS,
		bootID:        binary.LittleEndian.Uint64(bootID[:]),
		clock:         newClock(),
		closeListener: func() error { return nil },
		drainTimeout:  time.Second,
		out:           map[*outbound]struct{}{},
		in:            map[*inbound]struct{}{},
		claims:        map[claimKey]*idClaim{},
		duplicates:    map[Duplicate]rejections{},
		zoneTraffic:   map[string]Traffic{},
	}
	if cfg.TLS != nil && cfg.IsGateway != nil {
		t.serverTLS = cfg.TLS.Clone()
		t.serverTLS.VerifyConnection = func(s tls.ConnectionState) error {
			if cfg.IsGateway(s) {
				return nil
			}
			return cfg.TLS.VerifyConnection(s)
		}
	}
	if cfg.Listener != nil {
		t.closeListener = sync.OnceValue(cfg.Listener.Close)
	}
	t.peers.Store(&map[kv.NodeID]*remote{})
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.resolver = newResolver(t.ctx, net.DefaultResolver.LookupHost)
	if cfg.Dial == nil {
		t.cfg.Dial = t.resolver.dial
	}
	t.wg.Go(t.monitorConns)
	return t, nil
}

// Handle implements Network.
func (t *Transport) Handle(k Kind, h Handler) { t.handlers[k] = h }

// Start starts accepting connections.
func (t *Transport) Start() {
	if t.cfg.Listener != nil {
		t.wg.Go(t.acceptLoop)
	}
}

// Call implements Network.
func (t *Transport) Call(to kv.NodeID, c *Call) {
	switch r := (*t.peers.Load())[to]; {
	case len(c.Body) > MaxBodyLen:
		c.completeCall(ErrTooLarge)
	case r != nil && r.routeCall(c):
	default:
		if r != nil {
			r.unreachableCalls.Add(1)
		}
		c.completeCall(ErrUnreachable)
	}
}

// IsAlive reports whether a node is connected or presumed reachable; see KeepConnected.
// A node whose idle connection was closed is presumed reachable until a dial fails or gossip declares it dead.
func (t *Transport) IsAlive(id kv.NodeID) bool { return t.BootID(id) != 0 }

// WatchLiveness implements Network.
func (t *Transport) WatchLiveness(onChange func()) { t.onLivenessChange.Store(&onChange) }

func (t *Transport) notifyLiveness() {
	if onChange := t.onLivenessChange.Load(); onChange != nil {
		(*onChange)()
	}
}

// BootID implements Network.
func (t *Transport) BootID(id kv.NodeID) uint64 {
	if id == t.cfg.Self {
		return t.bootID
	}
	if o := t.liveConn(id); o != nil {
		return o.remoteBootID
	}
	if r := (*t.peers.Load())[id]; r != nil {
		if bootID := r.presumedBootID.Load(); bootID != 0 && bootID != r.stoppingBootID.Load() {
			return bootID
		}
	}
	if o := t.liveConn(id); o != nil { // A new connection may have just cleared presumedBootID
		return o.remoteBootID
	}
	return 0
}

// liveConn returns the small connection to a node, or nil if it is down or the node is
// stopping.
func (t *Transport) liveConn(id kv.NodeID) *outbound {
	r := (*t.peers.Load())[id]
	if r == nil {
		return nil
	}
	if o := r.small.Load(); o != nil && o.up.Load() && !o.isRemoteStopping() {
		return o
	}
	return nil
}

// SetAddr implements Network.
func (t *Transport) SetAddr(id kv.NodeID, addr string) {
	if id == 0 || id == t.cfg.Self {
		return
	}
	t.peersMu.Lock()
	defer t.peersMu.Unlock()
	old := *t.peers.Load()
	r := old[id]
	if r != nil && addr != "" { // Common case: avoid copying the map
		r.setAddr(addr)
		return
	}
	peers := maps.Clone(old)
	switch {
	case r != nil:
		delete(peers, id)
		r.cancel()
	case addr != "":
		r = newRemote(t, id, addr)
		if t.shouldKeepConn(id) && r.openSmall() == nil {
			return // The Transport is closed
		}
		peers[id] = r
	}
	t.peers.Store(&peers)
	t.notifyLiveness()
}

// Discover implements Network. If addr is this node's own address, it returns this node's ID.
func (t *Transport) Discover(ctx context.Context, addr string) (kv.NodeID, error) {
	c, err := t.dial(ctx, addr, classDiscover, 0)
	if errors.Is(err, errSelfDial) {
		return t.cfg.Self, nil
	}
	if err != nil {
		return 0, err
	}
	_ = c.Close()
	t.SetAddr(c.remoteHello.self, addr)
	return c.remoteHello.self, nil
}

// MarkStopping records that the process with the given boot ID is shutting down. It gets no new
// requests, and the connections to it close once the calls in flight have completed. A boot ID of 0
// clears the mark.
func (t *Transport) MarkStopping(id kv.NodeID, bootID uint64) {
	if r := (*t.peers.Load())[id]; r != nil {
		if r.stoppingBootID.Swap(bootID) != bootID {
			t.notifyLiveness()
		}
		if bootID != 0 {
			t.clock.wakeMonitor()
		}
	}
}

// Close closes all connections. It waits up to one second for responses to received requests.
// Outgoing calls in flight fail.
func (t *Transport) Close() error {
	t.mu.Lock()
	if t.closed {
		t.mu.Unlock()
		return nil
	}
	t.closed = true
	for i := range t.in {
		i.closeWhenIdle()
	}
	for o := range t.out {
		o.closeWithError(errStopped)
	}
	t.mu.Unlock()
	err := t.closeListener()
	t.cancel()
	timer := time.AfterFunc(t.drainTimeout, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		for i := range t.in {
			i.closeWithError(errStopped)
		}
	})
	t.wg.Wait()
	timer.Stop()
	if err != nil {
		return fmt.Errorf("closing the peer port: %w", err)
	}
	return nil
}

// registerOutbound adds o to the monitored connections and runs f in a goroutine. It returns false
// if the Transport is closed.
func (t *Transport) registerOutbound(o *outbound, f func()) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return false
	}
	t.out[o] = struct{}{}
	t.clock.wakeMonitor() // o may already hold calls with deadlines
	t.wg.Go(f)
	return true
}

func (t *Transport) unregisterOutbound(o *outbound) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.out, o)
	t.attributeTraffic(&o.framedConn, o.remote.id)
}
