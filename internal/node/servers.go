package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/backup/source"
	"unkai/internal/base/loglimit"
	"unkai/internal/core/command"
	"unkai/internal/core/topology"
	"unkai/internal/monitor/activity"
	"unkai/internal/node/status"
	"unkai/internal/security/auth"
	"unkai/internal/security/certs"
	"unkai/internal/server/admin"
	"unkai/internal/server/frontend"
	"unkai/internal/server/listen"
	"unkai/internal/server/memcache"
	"unkai/internal/server/redis"
	"unkai/internal/server/sentinel"
)

// ports holds the node's listeners. That of a disabled port is nil.
type ports struct {
	listen   listen.PausableListener // For memcached clients; named after --listen
	redis    listen.PausableListener
	sentinel listen.PausableListener
	http     listen.PausableListener
	metrics  listen.PausableListener
	peer     listen.PausableListener
}

// servers holds the node's listeners and its client and HTTP servers.
type servers struct {
	*env
	ports
	sentinelDirectory *sentinel.Directory // Tracks the Sentinel master; nil without a Sentinel port
	authenticator     *auth.Authenticator
	refusalLog        loglimit.Limiter        // For admitPeer
	refusedNode       atomic.Pointer[refusal] // The latest
	certs             *certs.Store            // Nil if no certificates are configured
	peerKey           []byte                  // The content of the peer key file at startup
	frontend          *frontend.Server        // Serves all client ports; nil until the store is open
	admin             *admin.RunningServer    // Serves the HTTP port
	metricsServer     *admin.RunningServer
	eventReporter     *status.EventReporter // Serves /v1/events
}

// bindListeners binds all ports. It runs early, so that an address in use is reported before the
// data directory is touched, and readiness probes work while the store opens.
func (s *servers) bindListeners() (err error) {
	if s.cfg.Listen != "" {
		if s.listen, err = s.cfg.OpenListener(s.cfg.Listen); err != nil {
			return fmt.Errorf("listen for memcached clients: %w; choose another address with --listen", err)
		}
		s.listen.Pause()
	}
	if s.cfg.Redis.Listen != "" {
		if s.redis, err = s.cfg.OpenListener(s.cfg.Redis.Listen); err != nil {
			return fmt.Errorf("listen for Redis clients: %w; choose another address with --redis", err)
		}
		s.redis.Pause()
	}
	if s.cfg.Sentinel.Listen != "" {
		if s.sentinel, err = s.cfg.OpenListener(s.cfg.Sentinel.Listen); err != nil {
			return fmt.Errorf("listen for Sentinel clients: %w; choose another address with --sentinel", err)
		}
		s.sentinel.Pause()
	}
	if s.cfg.HTTP != "" {
		if s.http, err = s.cfg.OpenListener(s.cfg.HTTP); err != nil {
			return fmt.Errorf("listen for HTTP: %w; choose another address with --http, or use --http off", err)
		}
	}
	if s.cfg.Metrics != "" {
		if s.metrics, err = s.cfg.OpenListener(s.cfg.Metrics); err != nil {
			return fmt.Errorf("listen for metrics: %w; choose another address with --metrics", err)
		}
	}
	if s.cfg.Network == nil {
		if s.peer, err = s.cfg.OpenListener(s.cfg.Peer); err != nil {
			return fmt.Errorf("listen for other nodes: %w; choose another address with --peer", err)
		}
	}
	return nil
}

// newFrontend creates the server for clients. It also runs the key operations of the HTTP API, so it
// is nil only if the memcached and HTTP ports are both disabled. The Redis port requires it; see Config.
// The frontend is the part that all client protocols share, such as connection limits and buffers.
func (n *instance) newFrontend() *frontend.Server {
	if n.servers.listen == nil && n.servers.http == nil {
		return nil
	}
	n.servers.frontend = frontend.New(n.cfg.ConfigureFrontend("" /* keyPrefix */, frontend.Config{
		Handler:     &n.keys,
		Holds:       n.holds,
		Flush:       n.keys.flushForClient,
		Audit:       n.process.events.Record,
		Stats:       n.status.Stats,
		Now:         n.process.clock.Now,
		TTLLead:     n.process.clock.TTLLead,
		Guard:       n.servers.authenticator,
		OnFailure:   n.keys.recordFailure,
		OnDelay:     n.keys.recordDelay,
		NodeAddress: n.servers.eventReporter.NodeAddress,
		Memory:      n.memory,
		Lister:      &n.keys,
		IsDistant:   func(key []byte) bool { return n.keys.components.Load().Router.IsDistant(key) },
		Routes:      n.status.Routes,
		Namespaces:  func() *topology.NamespaceTable { return &n.members.View().NamespaceTable },
		ClusterID:   func() uint64 { return n.members.Topology().PublicID() },
	}))
	return n.servers.frontend
}

// recordFailure adds a failed operation to the slow log, unless a coordinator already has.
func (k *keyService) recordFailure(op *unkai.Op, res *unkai.Result) {
	if p := k.components.Load(); p != nil && !res.Noted {
		p.SlowLog.Record(op, res, 0, activity.Timings{})
	}
}

// recordDelay logs a slow operation whose time went to neither the router nor a coordinator.
func (k *keyService) recordDelay(op *unkai.Op, res *unkai.Result, took time.Duration) {
	if p := k.components.Load(); p != nil && took >= p.SlowLog.Threshold() {
		p.SlowLog.Record(op, res, took, activity.Timings{})
	}
}

func (n *instance) collectDiagnostics(ctx context.Context) *api.Diagnostics {
	return admin.CollectDiagnostics(ctx, n.status.Status, n.cfg.Launch.Settings, n.process.events.Recent())
}

// serveClients serves the client ports that are enabled. Their listeners refuse connections until
// listenerSwitch or switchSentinelPort resumes them.
func (n *instance) serveClients() {
	s := &n.servers
	serve := func(name string, l net.Listener, newProtocol func(*frontend.Conn) frontend.Protocol) {
		listen.SetPacer(l, n.keys.components.Load().Gate)
		n.process.Go(func(context.Context) {
			wrapped := s.certs.WrapListener(l, certs.PortClients, n.cfg.MaxConns)
			if err := s.frontend.Serve(wrapped, newProtocol); err != nil {
				n.process.Fail(fmt.Errorf("serve %s clients: %w", name, err))
			}
		})
	}
	if s.listen != nil {
		serve("memcached", s.listen, memcache.New(s.frontend))
	}
	if s.redis != nil {
		server := redis.New(s.frontend, redis.Config{
			Settings:         n.cfg.Redis,
			Network:          n.members.Network(),
			Peers:            n.health.Peers,
			Topology:         n.members.View,
			Timeout:          n.cfg.RequestTimeout,
			SlowLog:          &n.keys.components.Load().SlowLog,
			ServesStrongKeys: n.listeners.servesStrongKeys,
			Roles:            s.redisRoles(),
		})
		serve("Redis", s.redis, server.NewConn)
	}
	if s.sentinel != nil {
		serve("Sentinel", s.sentinel, sentinel.New(s.frontend, s.sentinelDirectory))
		n.process.Go(s.sentinelDirectory.Run)
		n.process.Go(s.switchSentinelPort)
	}
}

// newInterpreter returns nil for a node without a frontend.
func (s *clusterServices) newInterpreter(front *frontend.Server) command.Interpreter {
	if front == nil {
		return nil
	}
	return redis.NewInterpreter(front, redis.InterpreterConfig{
		Settings: s.cfg.Redis,
		Self:     s.id,
		Topology: s.members.View,
		Timeout:  s.cfg.RequestTimeout / 2, // The round needs the rest
	})
}

// clientListeners returns the enabled listeners for memcached and Redis clients.
func (s *servers) clientListeners() []listen.PausableListener {
	return slices.DeleteFunc([]listen.PausableListener{s.redis, s.listen}, func(l listen.PausableListener) bool {
		return l == nil
	})
}

// closeClients finishes the client requests in flight and closes the connections.
func (s *servers) closeClients(ctx context.Context) (err error) {
	if s.frontend != nil {
		if s.sentinelDirectory != nil {
			s.sentinelDirectory.Announce(ctx) // The clients must find another master when they reconnect
		}
		return s.frontend.Shutdown(ctx)
	}
	if s.sentinel != nil {
		err = s.sentinel.Close()
	}
	for _, l := range s.clientListeners() {
		err = errors.Join(err, l.Close())
	}
	return err
}

// openAuthenticator creates the authenticator. It writes a login file, so that any process that can
// read the data directory can authenticate.
func (n *instance) openAuthenticator() {
	key := n.data.carried.loginKey
	if err := n.data.dir.WriteLogin(auth.LocalUsername, key); err != nil {
		n.cfg.Log.Warn("failed to write the login file", "err", err,
			"hint", "if authentication is required, run unkai commands with --login")
		key = ""
	}
	n.servers.authenticator = auth.New(auth.Config{
		Topology:       n.members.KnownTopology,
		LocalPassword:  key,
		TrustedNetwork: n.cfg.TrustedNetwork,
		RequireLogin:   len(n.cfg.InitialUsers) > 0,
	})
}

// openAdmin starts the HTTP servers that are enabled.
func (n *instance) openAdmin() {
	s := &n.servers
	nodeAddrs := []string{n.cfg.Peer, n.cfg.AdvertisePeer}
	if s.metrics != nil {
		cfg := n.cfg.ConfigureAdmin(admin.Config{
			Status:      n.status.Status,
			Processes:   n.status,
			ListenAddrs: nodeAddrs,
		})
		l := s.certs.WrapMetricsListener(s.metrics, admin.MaxMetricsConns)
		s.metricsServer = admin.StartMetrics(l, cfg, n.process.Fail)
	}
	if s.http != nil {
		cfg := n.cfg.ConfigureAdmin(admin.Config{
			Status:        n.status.Status,
			Confirm:       n.status.Confirm,
			Cluster:       n.status,
			Processes:     n.status,
			Operator:      n.jobs,
			Recoverer:     n.keys.recoveryOperator(),
			Audit:         n.process.events.Record,
			FormatNode:    s.eventReporter.FormatNode,
			Events:        s.eventReporter.Events,
			Clients:       n.keys.clientServer,
			Deleter:       n.keys.servingDeleter,
			Backup:        n.keys.backupSource,
			Authenticator: s.authenticator,
			OpenPeerPort:  s.isPeerPortUnprotected(),
			RecordBackup:  n.status.RecordBackup,
			SyncTopology:  n.members.SyncTopology,
			ListenAddrs:   nodeAddrs,
		})
		l := s.certs.WrapListener(s.http, certs.PortHTTP, admin.MaxConns)
		s.admin = admin.Start(l, cfg, n.process.Fail)
	}
}

// backupSource returns nil unless the node is ready.
func (k *keyService) backupSource() admin.BackupSource {
	if p := k.components.Load(); p != nil && k.isReady() {
		return &source.Server{
			Lister:   p.Lister,
			DataLoss: func() *api.DataLoss { return k.cluster.status.Status().DataLoss },
		}
	}
	return nil
}

// clientServer returns the server for clients, or nil unless the node is ready.
func (k *keyService) clientServer() *frontend.Server {
	if !k.isReady() {
		return nil
	}
	return k.components.Load().Frontend
}

func (s *servers) closeAdmin() error {
	return errors.Join(admin.Stop(s.admin, s.http), admin.Stop(s.metricsServer, s.metrics))
}
