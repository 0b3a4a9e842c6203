package node

import (
	"context"
	"crypto/rand"
	"fmt"

	"unkai"
	"unkai/internal/activity"
	"unkai/internal/admin"
	"unkai/internal/auth"
	"unkai/internal/backup/source"
	"unkai/internal/certs"
	"unkai/internal/lifecycle"
	"unkai/internal/listen"
	"unkai/internal/memcache"
)

// servers are those for clients and operators, and the addresses at which they listen.
type servers struct {
	listen, http, peer listen.PausableListener // nil: nowhere
	guard              *auth.Authenticator
	certs              *certs.Store // nil: there are none
	memcache           *memcache.Server
	admin              *admin.RunningServer
	admission          admission
}

// take takes the addresses: one that is in use should be known before anything else is
// touched, and readiness can be asked for while the store opens.
func (n *Node) take() (err error) {
	s := &n.servers
	if n.cfg.Listen != "" {
		if s.listen, err = n.bind(n.cfg.Listen); err != nil {
			return fmt.Errorf("listen for memcached clients: %w; choose another address with --listen", err)
		}
		s.listen.Pause()
	}
	if n.cfg.HTTP != "" {
		if s.http, err = n.bind(n.cfg.HTTP); err != nil {
			return fmt.Errorf("listen for HTTP: %w; choose another address with --http, or use --http off", err)
		}
	}
	if n.cfg.Network == nil {
		if s.peer, err = n.bind(n.cfg.Peer); err != nil {
			return fmt.Errorf("listen for other nodes: %w; choose another address with --peer", err)
		}
	}
	return nil
}

// bind listens at an address.
func (n *Node) bind(address string) (listen.PausableListener, error) {
	if n.cfg.Bind != nil {
		return n.cfg.Bind(address)
	}
	l, err := listen.Open(address)
	if err != nil {
		return nil, err // a nil *Listener would not be a nil Gate
	}
	return l, nil
}

// newMemcache makes the server for memcached clients; nil: there are to be none.
func (n *Node) newMemcache() *memcache.Server {
	if n.servers.listen == nil {
		return nil
	}
	n.servers.memcache = memcache.New(memcache.Config{
		Handler: n, FlushAll: n.Flush, Stats: n.status.Stats, Now: n.cfg.Now, Log: n.cfg.Log,
		Version: lifecycle.VersionPrefix + n.cfg.Version, MaxConns: n.cfg.MaxConns, MaxValueLen: n.cfg.MaxValue, IdleTimeout: n.cfg.IdleTimeout,
		Guard: n.servers.guard, OnFailure: n.failed, Lister: n,
		SupportsTerms: func() bool { return n.Topology().SupportsExplicitTerms() },
	})
	return n.servers.memcache
}

// failed remembers an operation that has failed, if no coordinator has done so.
func (n *Node) failed(op *unkai.Op, res *unkai.Result) {
	if p := n.parts.Load(); p != nil && !res.Noted {
		p.SlowLog.Record(op, res, 0, activity.Timings{})
	}
}

// serveMemcache begins to serve memcached clients, if there are to be any. Until they are
// admitted their connections are refused: then they go on to the next server, while many take
// an error for "not found".
func (n *Node) serveMemcache() {
	if s := &n.servers; s.memcache != nil {
		n.life.Go(func(context.Context) {
			if err := s.memcache.Serve(n.servers.certs.WrapListener(s.listen, certs.PortClients, n.cfg.MaxConns)); err != nil {
				n.life.Fail(fmt.Errorf("serve memcached clients: %w", err))
			}
		})
	}
}

// closeClients answers what clients have asked, and lets them go.
func (s *servers) closeClients(ctx context.Context) error {
	switch {
	case s.memcache != nil:
		return s.memcache.Shutdown(ctx)
	case s.listen != nil:
		return s.listen.Close()
	}
	return nil
}

// openGuard makes what knows the users. Who can read the data directory gets in by what is
// written there.
func (n *Node) openGuard() {
	key := rand.Text()
	if err := n.dir.WriteLogin(auth.LocalUsername, key); err != nil {
		n.cfg.Log.Warn("failed to write the login file", "err", err,
			"hint", "if authentication is required, run unkai commands with --login")
		key = ""
	}
	n.servers.guard = auth.New(auth.Config{Topology: n.members.Topology, LocalPassword: key})
}

// openPeerPort reports whether any process that reaches the peer port can join as a node or gateway.
func (n *Node) openPeerPort() bool {
	return n.servers.peer != nil && (n.cfg.PeerKeyFile == "" && n.cfg.TLS.CA == "" || n.cfg.TLS.AllowsPlaintext(certs.PortPeers))
}

// AuthRequired reports whether only users are served.
func (n *Node) AuthRequired() bool { return n.servers.guard.AuthRequired() }

// openAdmin opens the server for operators, if there is to be one.
func (n *Node) openAdmin() {
	if l := n.servers.http; l != nil {
		n.servers.admin = admin.Start(n.servers.certs.WrapListener(l, certs.PortHTTP, admin.MaxConns), admin.Config{Status: n.status.Status, Cluster: n.status, Operator: n.jobs, Clients: n.clients, Backup: n.backup, Authenticator: n.servers.guard, OpenPeerPort: n.openPeerPort(), Hosts: append([]string{n.cfg.HTTP, n.cfg.Listen, n.cfg.Peer}, n.cfg.HTTPHosts...), Log: n.cfg.Log}, n.life.Fail)
	}
}

// backup gives out all keys; nil while the node does not serve.
func (n *Node) backup() admin.BackupSource {
	if p := n.parts.Load(); p != nil && n.ready() {
		return &source.Server{Lister: p.Lister}
	}
	return nil
}

// clients is where operations go in; nil while the node does not serve.
func (n *Node) clients() *memcache.Server {
	if !n.ready() {
		return nil
	}
	return n.parts.Load().Clients
}

func (s *servers) closeAdmin() error {
	switch {
	case s.admin != nil:
		return s.admin.Close()
	case s.http != nil:
		return s.http.Close()
	}
	return nil
}

func addrOf(l listen.PausableListener) string {
	if l == nil {
		return "off"
	}
	return l.Addr().String()
}
