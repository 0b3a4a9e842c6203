package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"time"
	"unicode"

	"unkai/internal/api"
	"unkai/internal/base/account"
	"unkai/internal/base/setting"
	"unkai/internal/cluster/clock"
	"unkai/internal/cluster/gatewaylink"
	"unkai/internal/core/kv"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/hold"
	"unkai/internal/datapath/replica"
	"unkai/internal/datapath/router"
	"unkai/internal/peer"
	"unkai/internal/peer/slownodes"
	"unkai/internal/process/clientside"
	"unkai/internal/process/lifecycle"
	"unkai/internal/process/serverconfig"
	"unkai/internal/process/stats"
	"unkai/internal/query/bulkdelete"
	"unkai/internal/security/audit"
	"unkai/internal/security/auth"
	"unkai/internal/security/certs"
	"unkai/internal/server/frontend"
	"unkai/internal/server/listen"
	"unkai/internal/server/memcache"
	"unkai/internal/server/redis"
	"unkai/internal/telemetry/activity"
	"unkai/internal/telemetry/retries"
)

// Config configures a gateway.
type Config struct {
	serverconfig.Shared
	// KeyFile is the path of the gateway key, or "" for none.
	KeyFile string
	// SocketMode is the octal file mode of the Unix socket. If it is empty, the umask decides.
	SocketMode string
	// HTTPKeys serves keys over HTTP although Listen is a Unix socket, whose permissions do not apply there.
	HTTPKeys bool
	// DefaultUser, if set, is the user of the clients on loopback or the Unix socket that do not log in.
	DefaultUser string
	// PlaintextIsLocal limits TLS.PlaintextPorts to the clients on trusted hosts.
	PlaintextIsLocal bool
	// Ephemeral makes a graceful shutdown remove the gateway from the cluster's status.
	Ephemeral bool
	// Prefix is prepended to every key. Clients do not see it.
	Prefix string
	// Network, if not nil, replaces the peer transport. The simulator uses it.
	Network func(self kv.NodeID) Network
}

// Network is a gateway's interface to the nodes. peer.Transport implements it.
type Network = gatewaylink.Network

// DefaultConfig returns the default settings. The caller must set Join.
func DefaultConfig() Config {
	shared := serverconfig.Default()
	shared.TLS.PlaintextPorts = []string{certs.PortClients, certs.PortHTTP}
	return Config{Shared: shared}
}

// Validate returns a setting.Error for each invalid setting.
func (c *Config) Validate() error {
	var errs setting.Errors
	errs.AddIf(len(c.Join) == 0, "join", "the --peer address of at least one node is required")
	_, _, listenErr := net.SplitHostPort(c.Listen)
	errs.AddIf(listenErr != nil && !clientside.IsSocketPath(c.Listen), "listen",
		"%q is neither HOST:PORT, as in %s, nor the path of a Unix socket", c.Listen, DefaultConfig().Listen)
	errs.AddIf(c.SocketMode != "" && !clientside.IsSocketPath(c.Listen), "socket-mode",
		"requires the path of a Unix socket as --listen")
	_, modeErr := parseSocketMode(c.SocketMode)
	errs = append(errs, modeErr, c.Shared.Validate(certs.PortClients, certs.PortHTTP))
	errs.AddIf(len(c.Prefix) >= kv.MaxKeyLen, "prefix",
		"%d bytes is too long: prefix and key together must fit in %d bytes", len(c.Prefix), kv.MaxKeyLen)
	errs.AddIf(strings.ContainsFunc(c.Prefix, func(r rune) bool { return r == ' ' || unicode.IsControl(r) }), "prefix",
		"%q must not contain spaces or control characters", c.Prefix)
	hasBothPrefixes := c.Prefix != "" && c.FlushPrefix != ""
	errs.AddIf(hasBothPrefixes && len(c.Prefix)+len(c.ClientFlushPrefix(c.Prefix)) > kv.MaxKeyLen, "flush-prefix",
		"must fit in %d bytes together with --prefix",
		kv.MaxKeyLen)
	return errors.Join(errs...)
}

// Gateway is a running gateway. It serves clients as a node does, but stores nothing.
type Gateway struct {
	cfg       Config
	id        kv.NodeID // Random; each process has a new one
	startedAt time.Time
	clock     *clock.Clock // Follows the cluster time
	process   *lifecycle.Process
	retries   retries.Tracker  // Background work that keeps failing
	memory    *account.Account // Limits the buffers for large requests and replies

	network   Network
	transport *peer.Transport // nil if Config.Network is set
	health    *slownodes.Monitor
	watcher   *gatewaylink.Watcher // Follows the topology, and sends requests other than key operations
	holds     *hold.Client

	ports   clientside.Ports
	socket  net.Listener // Replaces ports.Memcached if Listen is a path
	deleter *bulkdelete.Deleter
	// isServing is set once all client ports accept connections. The HTTP server starts earlier, so its callbacks
	// check this before they use the router or the topology.
	isServing atomic.Bool

	events     *audit.Log
	unreported chan api.Event // Audit events to send to a node

	slowLog             activity.SlowLog
	slowLogReported     int // The position in slowLog of the last report
	usage               stats.UsageMeter
	diagnosticsRequests chan kv.NodeID // The nodes that wait for diagnostics
	probeRequests       chan probeRequest
	clusterStats        *statsCache
}

// Start starts a gateway and returns once it has found the cluster, or with an error if ctx ends
// first. Until then the client port refuses connections, so that clients try another server.
func Start(ctx context.Context, cfg Config) (*Gateway, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg.Log = audit.HideKeys(cfg.Log)
	gw := newGateway(cfg)
	if err := gw.process.Start(ctx, gw.open); err != nil {
		return nil, err
	}
	return gw, nil
}

func newGateway(cfg Config) *Gateway {
	gw := &Gateway{
		cfg:          cfg,
		startedAt:    time.Now(),
		clock:        clock.New(systemTime, cfg.Log),
		clusterStats: newStatsCache(),
	}
	gw.diagnosticsRequests = make(chan kv.NodeID, maxDiagnosticsRequests)
	gw.probeRequests = make(chan probeRequest, maxProbeRequests)
	gw.memory = account.New(cfg.BufferBytes)
	gw.events = audit.New(cfg.Log, gw.clock.Now)
	gw.unreported = make(chan api.Event, maxUnreportedEvents)
	gw.process = lifecycle.New(lifecycle.Config{Close: gw.close, OnFailure: gw.logFailure, Log: cfg.Log})
	return gw
}

// open binds the listeners, waits for the first topology from the cluster, and starts serving
// clients. It does not clean up after an error.
func (gw *Gateway) open(ctx context.Context) error {
	if gw.cfg.PlaintextIsLocal {
		// ports.Auth is still nil, but it is set below before any port serves a client.
		gw.cfg.TLS.RequiresTLS = func(client net.Addr) bool { return gw.ports.Auth.Distrusts(client) }
	}
	if err := gw.ports.Bind(&gw.cfg.Shared, gw.process); err != nil {
		return err
	}
	gw.id = kv.NodeID(rand.Uint64() | 1) // 0 is not a valid ID
	if err := gw.openWatcher(); err != nil {
		return err
	}
	gw.deleter = gw.newDeleter()
	gw.ports.Auth = auth.New(auth.Config{
		Topology:       gw.watcher.Topology,
		Prefix:         gw.cfg.Prefix,
		TrustedNetwork: gw.cfg.TrustedNetwork,
		DefaultUser:    gw.cfg.DefaultUser,
	})
	gw.openClientSide()
	gw.openAdmin()
	gw.process.Go(gw.watcher.Run)
	gw.process.Go(gw.reportEvents)
	gw.process.Go(func(ctx context.Context) { gw.clusterStats.run(ctx, gw.fetchStats) })

	select {
	case <-gw.watcher.Ready():
	case <-ctx.Done():
		return ctx.Err()
	case err := <-gw.process.Failed():
		return err
	}

	gw.openRouter()
	if err := gw.serveClients(); err != nil {
		return err
	}
	gw.isServing.Store(true)
	gw.process.Go(gw.runReporter)
	gw.process.Go(gw.serveDiagnostics)
	gw.process.Go(gw.serveProbes)
	gw.process.Go(func(ctx context.Context) {
		gw.health.Run(ctx, slownodes.Sources{RequestTimeout: gw.cfg.RequestTimeout})
	})
	gw.process.Go(gw.ports.Router.Run)
	top := gw.watcher.Topology()
	gw.cfg.Log.Info("serving",
		"listen", gw.ClientAddr().String(),
		"http", listen.FormatAddr(gw.ports.HTTP),
		"metrics", listen.FormatAddr(gw.ports.Metrics),
		"redis", listen.FormatAddr(gw.ports.Redis),
		"cluster", fmt.Sprintf("%016x", top.PublicID()),
		"nodes", len(top.Nodes),
		"prefix", gw.cfg.Prefix)
	return nil
}

// serveClients lets clients connect. It creates the Unix socket only now, because a socket cannot be paused.
func (gw *Gateway) serveClients() (err error) {
	if clientside.IsSocketPath(gw.cfg.Listen) {
		mode, _ := parseSocketMode(gw.cfg.SocketMode) // Validate has checked it
		if gw.socket, err = listenUnix(gw.cfg.Listen, mode); err != nil {
			return fmt.Errorf("listen for memcached clients: %w; choose another path with --listen", err)
		}
		gw.ports.Serve("memcached", gw.socket, memcache.New(gw.ports.Frontend))
	}
	gw.ports.ServeClients(redis.Config{})
	return gw.ports.Resume()
}

// openWatcher creates the network, the health monitor and the watcher.
func (gw *Gateway) openWatcher() error {
	var watcher atomic.Pointer[gatewaylink.Watcher] // The network and the watcher need each other
	if err := gw.openNetwork(&watcher); err != nil {
		return err
	}
	gw.health = slownodes.New(gw.id, gw.network, gw.cfg.Log)
	gw.watcher = gatewaylink.NewWatcher(gatewaylink.WatcherConfig{
		Join:    gw.cfg.Join,
		Network: gw.network,
		Peers:   gw.health.Peers,
		Clock:   gw.clock,
		Retries: &gw.retries,
		Log:     gw.cfg.Log,
	})
	gw.health.SetMembers(slownodes.Members{Topology: gw.watcher.Topology, IsAlive: gw.network.IsAlive})
	watcher.Store(gw.watcher)
	gw.holds = hold.NewClient(hold.Config{
		Self:     gw.id,
		Network:  gw.network,
		Topology: gw.watcher.View,
		Peers:    gw.health.Peers,
		Timeout:  gw.cfg.RequestTimeout,
	})
	return nil
}

// openRouter creates the router that sends client requests to the nodes.
func (gw *Gateway) openRouter() {
	// The gateway has a coordinator of its own, which can only read. It reads directly from the replicas, which saves
	// a hop. The router forwards all other operations to a node.
	replicas := &replica.Remotes{
		Network: gw.health.Sample(gw.network),
		Timeout: gw.cfg.RequestTimeout / 4,
		Kind:    peer.MsgReads,
	}
	reader := coordinator.New(coordinator.Config{
		Self:      gw.id,
		Topology:  gw.watcher.View,
		Peers:     gw.health.Peers,
		RoundTrip: gw.network.RoundTrip,
		Now:       gw.clock.Now,
		MaxValue:  gw.cfg.MaxValue,
		Timeout:   gw.cfg.RequestTimeout,
		SlowLog:   &gw.slowLog,
		SendReads: func(m *replica.Reads) {
			if !gw.network.IsAlive(m.To) { // The call would wait for a new connection
				m.Err = peer.ErrUnreachable
				m.Done.CallDone(&m.Call)
				return
			}
			replicas.SendReads(m)
		},
	})
	gw.ports.OpenRouter(router.Config{Local: reader, Network: gw.health.Sample(gw.network)})
}

// openNetwork opens the connections to the nodes. The caller sets watcher before the first dial.
func (gw *Gateway) openNetwork(watcher *atomic.Pointer[gatewaylink.Watcher]) (err error) {
	if gw.cfg.Network != nil {
		gw.network = gw.cfg.Network(gw.id)
		return nil
	}
	peerCfg := peer.Config{
		Gateway: true,
		Self:    gw.id,
		Log:     gw.cfg.Log,
		Dial:    gw.cfg.Dial,
		Memory:  gw.memory,
		ClusterID: func() uint64 {
			if w := watcher.Load(); w != nil {
				return w.ClusterID()
			}
			return 0
		},
	}
	peerCfg.OnMismatch = func(m peer.Mismatch) { watcher.Load().OnMismatch(m) } // Only the watcher starts dials
	peerCfg.ZoneOf = func(id kv.NodeID) string {
		if w := watcher.Load(); w != nil && w.Topology() != nil {
			return w.Topology().ZoneOf(id)
		}
		return ""
	}
	if err := gw.configurePeerTLS(&peerCfg); err != nil {
		return err
	}
	if gw.transport, err = peer.Open(peerCfg); err != nil {
		return err
	}
	gw.network = gw.transport
	return nil
}

// configurePeerTLS sets up TLS to the nodes, using the gateway key if there is one and otherwise
// the certificates.
func (gw *Gateway) configurePeerTLS(c *peer.Config) error {
	if gw.cfg.KeyFile == "" {
		if gw.ports.Certs.HasCA() {
			hosts := make([]string, len(gw.cfg.Join))
			for i, addr := range gw.cfg.Join {
				hosts[i], _, _ = net.SplitHostPort(addr) // Validate has checked the address.
			}
			c.TLSForHost = gw.ports.Certs.GatewayConfig(hosts)
		}
		return nil
	}
	text, err := os.ReadFile(gw.cfg.KeyFile)
	if err != nil {
		return fmt.Errorf("read the gateway key: %w", err)
	}
	if c.TLS, err = peer.GatewayTLS(text); err != nil {
		return fmt.Errorf("key: %s: %w", gw.cfg.KeyFile, err)
	}
	return nil
}

func (gw *Gateway) openClientSide() {
	gw.ports.Open(clientside.Cluster{
		Self:      gw.id,
		IsGateway: true,
		KeyPrefix: gw.cfg.Prefix,
		Network:   gw.network,
		Topology:  gw.watcher.View,
		Health:    gw.health,
		Clock:     gw.clock,
		Holds:     gw.holds,
		Memory:    gw.memory,
		SlowLog:   &gw.slowLog,
	}, frontend.Config{
		Handler:     gw,
		Flush:       gw.deleter.Flush,
		CheckFlush:  gw.watcher.CheckFlush,
		Audit:       gw.recordAudit,
		Stats:       gw.statsSection,
		NodeAddress: gw.watcher.PeerAddr,
		Lister:      (*prefixLister)(gw),
	})
}

func systemTime() int64 { return time.Now().UnixMilli() }

// Do implements frontend.Handler. It adds the prefix to the keys of the operations that have no result yet, and
// restores the client's keys before it returns.
func (gw *Gateway) Do(b *kv.Batch) {
	r := gw.ports.Router
	if gw.cfg.Prefix == "" {
		r.Do(b)
		return
	}
	first := len(b.Results)
	originalKeys := make([][]byte, len(b.Ops)-first)
	const estimatedKeyLen = 32 // Only sizes the buffer
	keys := make([]byte, 0, len(originalKeys)*(len(gw.cfg.Prefix)+estimatedKeyLen))
	for i := range originalKeys {
		op := &b.Ops[first+i]
		originalKeys[i] = op.Key
		if op.WholeGroup { // Key names a hash tag's record, and the Redis server has already applied the prefix
			continue
		}
		start := len(keys)
		keys = append(keys, gw.cfg.Prefix...)
		keys = append(keys, op.Key...)
		op.Key = keys[start:len(keys):len(keys)]
	}
	r.Do(b)
	for i := range originalKeys {
		b.Ops[first+i].Key = originalKeys[i]
	}
}

func (gw *Gateway) logFailure(err error) {
	gw.cfg.Log.Error("stopping the gateway after a fatal error",
		"err", err, "hint", "fix the cause and restart the gateway")
}

// ClientAddr returns the address for memcached clients.
func (gw *Gateway) ClientAddr() net.Addr {
	return cmp.Or[net.Listener](gw.socket, gw.ports.Memcached).Addr()
}

// RedisAddr returns the address for Redis clients, or nil if that port is disabled.
func (gw *Gateway) RedisAddr() net.Addr { return listen.AddrOf(gw.ports.Redis) }

// HTTPAddr returns the admin address, or nil if HTTP is disabled.
func (gw *Gateway) HTTPAddr() net.Addr { return listen.AddrOf(gw.ports.HTTP) }

// ServesAnonymousHosts reports whether a client on another host needs no credentials.
func (gw *Gateway) ServesAnonymousHosts() bool { return gw.ports.Auth.ServesAnonymousHosts() }

// Done returns a channel that is closed when the gateway has stopped.
func (gw *Gateway) Done() <-chan struct{} { return gw.process.Done() }

// Err returns the fatal error that stopped the gateway, or nil after a graceful shutdown.
func (gw *Gateway) Err() error { return gw.process.Err() }

// Stop finishes the requests in flight and releases all resources. It waits for client connections
// until ctx ends, and then closes them.
func (gw *Gateway) Stop(ctx context.Context) error { return gw.process.Stop(ctx) }

// close releases everything that open acquired. It also handles a partly opened gateway.
func (gw *Gateway) close(ctx context.Context) error {
	if gw.deleter != nil {
		gw.deleter.Close()
	}
	errs := []error{gw.ports.CloseClients(ctx)}
	gw.process.StopTasks()
	if gw.isServing.Load() { // Report the last operations
		last := gw.newReport(&api.GatewayReport{})
		last.Stopping = true
		gw.sendReport(context.WithoutCancel(ctx), last) // Otherwise the nodes would report this gateway as lost
	}
	if gw.transport != nil {
		errs = append(errs, gw.transport.Close())
	}
	return errors.Join(append(errs, gw.ports.Close())...)
}
