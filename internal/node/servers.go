package node

import (
	"context"
	"sync/atomic"

	"unkai/internal/api"
	"unkai/internal/backup/source"
	"unkai/internal/base/loglimit"
	"unkai/internal/process/clientside"
	"unkai/internal/security/auth"
	"unkai/internal/server/admin"
	"unkai/internal/server/frontend"
	"unkai/internal/server/listen"
	"unkai/internal/server/redis"
	"unkai/internal/server/sentinel"
)

// servers holds the node's client side, and the two ports that a gateway lacks.
type servers struct {
	*env
	clientside.Ports
	sentinel, peer    listen.PausableListener // Nil if the port is disabled
	sentinelDirectory *sentinel.Directory     // Tracks the Sentinel master; nil without a Sentinel port
	refusalLog        loglimit.Limiter        // For admitPeer
	refusedNode       atomic.Pointer[refusal] // The latest
	peerKey           []byte                  // The content of the peer key file at startup
}

// bindListeners binds all ports, before the data directory is touched.
func (s *servers) bindListeners() (err error) {
	if err := s.Bind(&s.cfg.Shared, s.process.Process); err != nil {
		return err
	}
	if s.sentinel, err = s.BindPaused(s.cfg.Sentinel.Listen, "Sentinel clients", "--sentinel"); err != nil {
		return err
	}
	if s.cfg.Network == nil {
		s.peer, err = s.cfg.OpenListener(s.cfg.Peer, "other nodes", "--peer")
	}
	return err
}

// openClientSide creates the frontend, and the gate that admits client requests.
func (n *instance) openClientSide(p *components) {
	n.servers.Open(clientside.Cluster{
		Self:     n.id,
		Network:  n.members.Network(),
		Topology: n.members.View,
		Health:   n.health,
		Clock:    n.process.clock,
		Holds:    n.holds,
		Memory:   n.memory,
		SlowLog:  &p.SlowLog,
	}, frontend.Config{
		Handler:     &n.keys,
		Flush:       n.keys.flushForClient,
		Audit:       n.process.events.Record,
		Stats:       n.status.Stats,
		NodeAddress: n.status.NodeAddress,
		Lister:      &n.keys,
		Routes:      n.status.Routes,
		ClusterID:   func() uint64 { return n.members.Topology().PublicID() },
	})
	p.Frontend, p.Gate = n.servers.Frontend, n.servers.Gate
}

func (n *instance) collectDiagnostics(ctx context.Context) *api.Diagnostics {
	return admin.CollectDiagnostics(ctx, n.status.Status, n.cfg.Launch.Settings, n.process.events.Recent())
}

// serveClients serves the client ports that are enabled. Their listeners refuse connections until
// listenerSwitch or switchSentinelPort resumes them.
func (n *instance) serveClients() {
	s := &n.servers
	s.ServeClients(redis.Config{ServesStrongKeys: n.listeners.servesStrongKeys, Roles: s.redisRoles()})
	if s.sentinel != nil {
		s.Serve("Sentinel", s.sentinel, sentinel.New(s.Frontend, s.sentinelDirectory))
		n.process.Go(s.sentinelDirectory.Run)
		n.process.Go(s.switchSentinelPort)
	}
}

// newInterpreter creates the interpreter for the Redis programs that this node coordinates.
func (s *clusterServices) newInterpreter(front *frontend.Server) *redis.Interpreter {
	return redis.NewInterpreter(front, redis.InterpreterConfig{
		Settings: s.cfg.Redis,
		Self:     s.id,
		Topology: s.members.View,
		Timeout:  s.cfg.RequestTimeout / 2, // The round needs the rest
	})
}

// closeClients finishes the client requests in flight and closes the connections.
func (s *servers) closeClients(ctx context.Context) error {
	if s.Frontend != nil && s.sentinelDirectory != nil {
		s.sentinelDirectory.Announce(ctx) // The clients must find another master when they reconnect
	}
	return s.CloseClients(ctx)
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
	n.servers.Auth = auth.New(auth.Config{
		Topology:       n.members.KnownTopology,
		LocalPassword:  key,
		TrustedNetwork: n.cfg.TrustedNetwork,
		RequireLogin:   len(n.cfg.InitialUsers) > 0,
	})
}

// openAdmin starts the HTTP servers that are enabled.
func (n *instance) openAdmin() {
	s := &n.servers
	s.ServeHTTP(admin.Config{
		Status:       n.status.Status,
		Confirm:      n.status.Confirm,
		Cluster:      n.status,
		Processes:    n.status,
		Operator:     n.jobs,
		Recoverer:    n.keys.recoveryOperator(),
		Audit:        n.process.events.Record,
		FormatNode:   n.status.FormatNode,
		Events:       n.status.Events,
		Clients:      n.keys.clientServer,
		Deleter:      n.keys.servingDeleter,
		Backup:       n.keys.backupSource,
		OpenPeerPort: s.isPeerPortUnprotected(),
		RecordBackup: n.status.RecordBackup,
		SyncTopology: n.members.SyncTopology,
		ListenAddrs:  []string{n.cfg.Peer, n.cfg.AdvertisePeer},
	})
}

// backupSource returns nil unless the node is ready.
func (k *keyService) backupSource() admin.BackupSource {
	if p := k.components.Load(); p != nil && k.isReady() {
		return &source.Server{
			Lister:   p.Lister,
			Holds:    k.cluster.holds,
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
