// Package gateway is the gateway process: what applications reach at localhost, and what knows
// the cluster for them. It holds no data and is no member.
package gateway

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"time"
	"unicode"

	"unkai"
	"unkai/internal/admin"
	"unkai/internal/auth"
	"unkai/internal/certs"
	"unkai/internal/clock"
	"unkai/internal/cluster/watch"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/datapath/router"
	"unkai/internal/lifecycle"
	"unkai/internal/listen"
	"unkai/internal/memcache"
	"unkai/internal/peer"
)

// Config is all that a gateway can be told.
type Config struct {
	// Join are addresses of nodes, for other nodes: one that answers is enough.
	Join []string
	// KeyFile names a file with the credential of gateways; "": none.
	KeyFile string
	// Listen is the address for memcached clients, or the path of a Unix socket; HTTP is for
	// administration, "" closes it.
	Listen, HTTP string
	// SocketMode is the permissions of the Unix socket in octal; "": the umask decides.
	SocketMode string
	// HTTPHosts are further host names that HTTP requests on a loopback address may use.
	HTTPHosts []string
	// TLS is how these ports, and the way to the nodes, are protected by certificates.
	TLS certs.Settings
	// Prefix is put before each key, unseen by clients.
	Prefix string
	lifecycle.ClientLimits
	Version string
	Log     *slog.Logger
}

// DefaultConfig is what a gateway does when it is told nothing but whom to join.
func DefaultConfig() Config {
	return Config{
		Listen: "127.0.0.1:11211", HTTP: "127.0.0.1:11080",
		TLS:          certs.Settings{PlaintextPorts: []string{certs.PortClients, certs.PortHTTP}},
		ClientLimits: lifecycle.DefaultClientLimits(),
	}
}

// Validate says what is wrong with the settings; each part begins with a setting's name.
func (c *Config) Validate() error {
	var errs []error
	bad := func(is bool, format string, args ...any) {
		if is {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	bad(len(c.Join) == 0, "join: the --peer address of at least one node is required")
	for _, addr := range c.Join {
		bad(!isHostPort(addr), "join: %q is not HOST:PORT, the --peer address of a node", addr)
	}
	bad(!isHostPort(c.Listen) && !isPath(c.Listen), "listen: %q is neither HOST:PORT, as in %s, nor the path of a Unix socket", c.Listen, DefaultConfig().Listen)
	bad(!isHostPort(c.HTTP) && c.HTTP != "", "http: %q is not HOST:PORT, as in %s", c.HTTP, DefaultConfig().HTTP)
	bad(c.SocketMode != "" && !isPath(c.Listen), "socket-mode: requires the path of a Unix socket as --listen")
	_, badMode := parseSocketMode(c.SocketMode)
	errs = append(errs, badMode, admin.ValidateHosts(c.HTTPHosts), c.TLS.Validate(certs.PortClients, certs.PortHTTP))
	bad(len(c.Prefix) >= unkai.MaxKeyLen, "prefix: %d bytes is too long: prefix and key together must fit in %d bytes", len(c.Prefix), unkai.MaxKeyLen)
	bad(strings.ContainsFunc(c.Prefix, func(r rune) bool { return r == ' ' || unicode.IsControl(r) }), "prefix: %q must not contain spaces or control characters", c.Prefix)
	return errors.Join(append(errs, c.ClientLimits.Validate())...)
}

func isHostPort(addr string) bool {
	_, _, err := net.SplitHostPort(addr)
	return err == nil
}

// isPath reports whether an address is the path of a Unix socket.
func isPath(addr string) bool { return strings.Contains(addr, "/") }

// Gateway is a running gateway.
type Gateway struct {
	cfg      Config
	id       unkai.NodeID
	began    time.Time
	clock    *clock.Clock
	port     *peer.Transport
	follower *watch.Watcher
	gateway  atomic.Pointer[router.Router] // nil until the cluster was found
	guard    *auth.Authenticator
	clients  *memcache.Server
	admin    *admin.RunningServer
	listen   net.Listener
	http     net.Listener
	certs    *certs.Store // nil: there are none

	clusterStats *statsCache
	life         *lifecycle.Process
}

// Start opens a gateway. It listens for clients from when it has found the cluster: until then
// they are refused, and go on to another server. When ctx ends before that, it gives up.
func Start(ctx context.Context, cfg Config) (*Gateway, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	p := newProxy(cfg)
	if err := p.life.Start(ctx, p.open); err != nil {
		return nil, err
	}
	return p, nil
}

func newProxy(cfg Config) *Gateway {
	p := &Gateway{cfg: cfg, began: time.Now(), clock: clock.New(systemTime, cfg.Log), clusterStats: newStatsCache()}
	p.life = lifecycle.New(lifecycle.Config{Close: p.close, OnFailure: p.logFailure, Log: cfg.Log})
	return p
}

func (p *Gateway) open(ctx context.Context) (err error) {
	if p.certs, err = certs.Open(p.cfg.TLS, p.cfg.Log); err != nil {
		return err
	}
	if p.cfg.HTTP != "" {
		l, err := listen.Open(p.cfg.HTTP)
		if err != nil {
			return fmt.Errorf("listen for HTTP: %w; choose another address with --http, or --http off", err)
		}
		p.http = l
	}
	admit := func() error { return nil }
	if !isPath(p.cfg.Listen) { // nobody else may take the address until there is a cluster
		l, err := listen.Open(p.cfg.Listen)
		if err != nil {
			return fmt.Errorf("listen for memcached clients: %w; choose another address with --listen", err)
		}
		l.Pause()
		p.listen, admit = l, l.Resume
	}
	var id [8]byte
	if _, err := rand.Read(id[:]); err != nil {
		return fmt.Errorf("generate a gateway ID: %w", err)
	}
	self := unkai.NodeID(binary.LittleEndian.Uint64(id[:]) | 1)
	p.id = self
	var cluster atomic.Pointer[watch.Watcher]
	nodes := peer.Config{
		Gateway: true, Self: self, Log: p.cfg.Log,
		ClusterID: func() uint64 {
			if f := cluster.Load(); f != nil {
				return f.ClusterID()
			}
			return 0
		},
	}
	if err := p.protect(&nodes); err != nil {
		return err
	}
	if p.port, err = peer.Open(nodes); err != nil {
		return err
	}
	p.follower = watch.NewWatcher(watch.WatcherConfig{Join: p.cfg.Join, Network: p.port, Clock: p.clock, Log: p.cfg.Log})
	cluster.Store(p.follower)
	p.guard = auth.New(auth.Config{Topology: p.follower.Topology, Prefix: p.cfg.Prefix})
	p.openClients()
	p.openAdmin()
	p.life.Go(p.follower.Run)
	p.life.Go(func(ctx context.Context) { p.clusterStats.run(ctx, p.fetchStats) })
	select {
	case <-p.follower.Ready():
	case <-ctx.Done():
		return ctx.Err()
	case err := <-p.life.Failed():
		return err
	}
	if err := admit(); err != nil {
		return fmt.Errorf("listen for memcached clients: %w", err)
	}
	if isPath(p.cfg.Listen) {
		mode, _ := parseSocketMode(p.cfg.SocketMode) // Validate has checked it
		l, err := listenUnix(p.cfg.Listen, mode)
		if err != nil {
			return fmt.Errorf("listen for memcached clients: %w; choose another path with --listen", err)
		}
		p.listen = l
	}
	replicas := &replica.Remotes{Network: p.port, Timeout: p.cfg.RequestTimeout / 4, Kind: peer.MsgReads}
	reader := coordinator.New(coordinator.Config{
		Self: self, Topology: p.follower.Topology, Alive: p.port.SupportsReads, Now: p.clock.Now, MaxValue: p.cfg.MaxValue, Timeout: p.cfg.RequestTimeout,
		Remote: func(id unkai.NodeID) coordinator.Replica { return replicas.Get(id) },
	})
	served := p.listen
	if !isPath(p.cfg.Listen) {
		served = p.certs.WrapListener(served, certs.PortClients, p.cfg.MaxConns)
	}
	p.gateway.Store(router.New(router.Config{
		Local: reader, Self: self, Topology: p.follower.Topology, Network: p.port,
		Timeout: p.cfg.RequestTimeout, MaxRunning: p.cfg.MaxRunning(),
	}))
	p.life.Go(func(context.Context) {
		if err := p.clients.Serve(served); err != nil {
			p.life.Fail(fmt.Errorf("serve memcached clients: %w", err))
		}
	})
	top := p.follower.Topology()
	p.cfg.Log.Info("serving", "listen", p.listen.Addr().String(), "http", addrOf(p.http), "cluster", fmt.Sprintf("%016x", top.ClusterID), "nodes", len(top.Nodes), "prefix", p.cfg.Prefix)
	return nil
}

func addrOf(l net.Listener) string {
	if l == nil {
		return "off"
	}
	return l.Addr().String()
}

// protect has the nodes talked to by TLS: with the key of gateways, or else with certificates.
func (p *Gateway) protect(c *peer.Config) error {
	if p.cfg.KeyFile == "" {
		if p.certs.HasCA() {
			hosts := make([]string, len(p.cfg.Join))
			for i, addr := range p.cfg.Join {
				hosts[i], _, _ = net.SplitHostPort(addr) // it was looked at
			}
			c.TLSForHost = p.certs.GatewayConfig(hosts)
		}
		return nil
	}
	text, err := os.ReadFile(p.cfg.KeyFile)
	if err != nil {
		return fmt.Errorf("read the gateway key: %w", err)
	}
	if c.TLS, err = peer.GatewayTLS(text); err != nil {
		return fmt.Errorf("key: %s: %w", p.cfg.KeyFile, err)
	}
	return nil
}

func (p *Gateway) openClients() {
	p.clients = memcache.New(memcache.Config{
		Handler: p, FlushAll: p.flush, Stats: p.stats, Now: p.clock.Now, Log: p.cfg.Log,
		Version: lifecycle.VersionPrefix + p.cfg.Version, MaxConns: p.cfg.MaxConns, MaxValueLen: p.cfg.MaxValue, IdleTimeout: p.cfg.IdleTimeout,
		MaxKeyLen: unkai.MaxKeyLen - len(p.cfg.Prefix), Guard: p.guard, Lister: (*lister)(p),
		SupportsTerms: func() bool { return p.follower.Topology().SupportsExplicitTerms() },
	})
}

func systemTime() int64 { return time.Now().UnixMilli() }

// Do implements memcache.Handler.
func (p *Gateway) Do(b *unkai.Batch) {
	g := p.gateway.Load() // clients are let in when it is there
	if p.cfg.Prefix == "" {
		g.Do(b)
		return
	}
	first := len(b.Results)
	own := make([][]byte, len(b.Ops)-first)
	keys := make([]byte, 0, len(own)*(len(p.cfg.Prefix)+32))
	for i := range own {
		op := &b.Ops[first+i]
		own[i] = op.Key
		start := len(keys)
		keys = append(append(keys, p.cfg.Prefix...), op.Key...)
		op.Key = keys[start:len(keys):len(keys)]
	}
	g.Do(b)
	for i := range own {
		b.Ops[first+i].Key = own[i]
	}
}

// errPrefix: the other keys are not this application's.
var errPrefix = errors.New("flush_all is disabled on a gateway with --prefix, because it would empty the whole cluster")

func (p *Gateway) flush(at int64) error {
	if p.cfg.Prefix != "" {
		return memcache.NotAppliedError{Err: errPrefix}
	}
	err := p.follower.Flush(at)
	if errors.Is(err, watch.ErrNotSent) {
		return memcache.NotAppliedError{Err: err}
	}
	return err
}

func (p *Gateway) logFailure(err error) {
	p.cfg.Log.Error("stopping the gateway after a fatal error", "err", err, "hint", "fix the cause and restart the gateway")
}

// ClientAddr is the address for memcached clients.
func (p *Gateway) ClientAddr() net.Addr { return p.listen.Addr() }

// HTTPAddr is the address for administration; nil: there is none.
func (p *Gateway) HTTPAddr() net.Addr {
	if p.http == nil {
		return nil
	}
	return p.http.Addr()
}

// Done is closed when the gateway has stopped, and then Err says why, if nobody wanted it to.
func (p *Gateway) Done() <-chan struct{} { return p.life.Done() }

// Err says why the gateway stopped; nil after an orderly stop.
func (p *Gateway) Err() error { return p.life.Err() }

// Stop answers what was accepted and releases everything. It waits for connections until ctx
// ends, and then closes them.
func (p *Gateway) Stop(ctx context.Context) error { return p.life.Stop(ctx) }

func (p *Gateway) close(ctx context.Context) error {
	var errs []error
	if p.clients != nil {
		errs = append(errs, p.clients.Shutdown(ctx))
	}
	if p.gateway.Load() == nil && p.listen != nil { // the memcached server does not own the listener yet
		errs = append(errs, p.listen.Close())
	}
	p.life.StopTasks()
	if p.port != nil {
		errs = append(errs, p.port.Close())
	}
	errs = append(errs, p.closeAdmin())
	p.certs.Close()
	return errors.Join(errs...)
}
