package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"unkai"
	"unkai/internal/admin"
	"unkai/internal/certs"
	"unkai/internal/cluster/jobs"
	"unkai/internal/core/ring"
	"unkai/internal/core/topology"
	"unkai/internal/lifecycle"
	"unkai/internal/listen"
	"unkai/internal/peer"
	"unkai/internal/stats"
	"unkai/internal/store"
)

// Config is all that a node can be told. DefaultConfig has the defaults.
type Config struct {
	Identity
	Addresses
	ClusterConfig
	Storage
	Limits
	Environment
}

// Identity is what a node is.
type Identity struct {
	// DataDir is the directory that holds who the node is and what it keeps.
	DataDir string
	// Weight is this node's share of the buckets against that of others, Zone what
	// it may lose together with others; "": nothing is known of that.
	Weight int
	Zone   string
	// Attach is "auto", or "manual": then the node gets its share when an operator
	// says so.
	Attach string
	// Restored has the node go on with a data directory that is an older copy, for
	// when all nodes were put back from copies.
	Restored bool
	// Version is what the node calls itself.
	Version string
}

// Addresses are where a node listens, and whom it looks for.
type Addresses struct {
	// Listen is the address for memcached clients, Peer for other nodes, HTTP for
	// administration; an empty HTTP closes that one, and with a Network an empty
	// Listen that for clients, which then have Node.Do.
	Listen, Peer, HTTP string
	// HTTPHosts are further host names that HTTP requests on a loopback address may use.
	HTTPHosts []string
	// Join names nodes of the cluster to join, by their addresses for other nodes.
	// A new node with none begins a cluster of its own.
	Join []string
	// Expect is how many of those in Join, this one among them, begin a cluster where there is
	// none; 0: they only join.
	Expect int
	// PeerKeyFile names a file with a secret that all nodes of the cluster share: then
	// they talk by TLS, and to nobody else. "": in the clear, to anybody.
	PeerKeyFile string
	// TLS is how these ports are protected by certificates.
	TLS certs.Settings
}

// ClusterConfig is how a cluster is that begins with a node, and how long nodes wait for each other.
type ClusterConfig struct {
	// N:R:W as configured, and the number of buckets.
	N, R, W int
	Buckets int
	// AutoReplace is after how long a dead node's share is brought to others by itself; 0:
	// never.
	AutoReplace time.Duration
	// MinAutoReplace is the shortest time of silence after which that is done, whatever is asked for.
	MinAutoReplace time.Duration
	// FeatureLevel of a cluster that begins: which formats it may use. Tests begin one as the earlier
	// release does.
	FeatureLevel int
	// DrainTimeout is how long a drained node goes on answering its clients before it is
	// removed, if they do not leave.
	DrainTimeout time.Duration
}

// Storage is where a node keeps its data.
type Storage struct {
	// Store is "disk" or "memory"; Sync "always", "interval" or "off".
	Store, Sync string
	// CacheBytes of the disk store and Memory of the memory store, in bytes.
	CacheBytes, MemoryBytes int64
	// Engine, if not nil, takes the place of the store that Store names. The
	// node closes it.
	Engine store.Engine
	// OpenHints, if not nil, opens what takes the place of the store of what this node keeps for
	// others. The node closes it.
	OpenHints func() (store.Engine, error)
}

// Limits bound what clients may ask for.
type Limits struct {
	lifecycle.ClientLimits
	// MaxGateways bounds the connections of gateways, of which each has one or two.
	MaxGateways int
}

// Environment is what a node has of the world.
type Environment struct {
	Log *slog.Logger
	// Now is the clock, in milliseconds since 1970. The simulation skews it.
	Now func() int64
	// Network, if not nil, makes what takes the place of the port for other nodes,
	// on which then nobody listens. Rand, if not nil, takes that of the random numbers that
	// ids are made of and that decide who waits how long.
	Network func(self unkai.NodeID) peer.Network
	Rand    func() uint64
	// Bind and Dial, if not nil, replace TCP for all ports and for connections to other nodes.
	// Tests use them to run nodes on an in-memory network.
	Bind func(address string) (listen.PausableListener, error)
	Dial func(ctx context.Context, address string) (net.Conn, error)
}

// The kinds of store.
const (
	StoreDisk   = "disk"
	StoreMemory = "memory"
)

// How nodes are attached.
const (
	AttachAuto   = "auto"
	AttachManual = "manual"
)

// farewell is long enough for an operator, or for what tells clients where the nodes
// are, to point them elsewhere; and short enough for the next job, which those who stay
// hold up.
const farewell = time.Minute

// restart is longer than a machine or a process that comes back by itself is usually away
// for: a node that was restarted, or moved to another host while it ran, is not dead.
const restart = 30 * time.Second

// DefaultConfig is what a node does when it is told nothing.
func DefaultConfig() Config {
	return Config{
		Identity:      Identity{DataDir: "unkai-data", Weight: 1, Attach: AttachAuto},
		Addresses:     Addresses{Listen: "127.0.0.1:11211", Peer: "127.0.0.1:11011", HTTP: "127.0.0.1:11080"},
		ClusterConfig: ClusterConfig{N: 3, R: 2, W: 2, Buckets: unkai.DefaultBuckets, FeatureLevel: topology.MaxFeatureLevel, MinAutoReplace: restart, DrainTimeout: farewell},
		Storage:       Storage{Store: StoreDisk, Sync: "always", CacheBytes: 256 << 20, MemoryBytes: 1 << 30},
		Limits:        Limits{ClientLimits: lifecycle.DefaultClientLimits(), MaxGateways: 4096},
		Environment: Environment{
			Log: slog.Default(),
			Now: func() int64 { return time.Now().UnixMilli() },
		},
	}
}

// The least that works.
const (
	minCache  = 8 << 20
	minMemory = 8 << 20
)

// The most that is sensible.
const (
	maxWeight = topology.MaxWeight

	maxAutoReplace = jobs.MaxAutoReplace
)

// Validate says everything that is wrong with c.
func (c *Config) Validate() error {
	var errs []error
	bad := func(wrong bool, format string, args ...any) {
		if wrong {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	for _, addr := range c.Join {
		_, _, err := net.SplitHostPort(addr)
		bad(err != nil, "join: invalid address %q: must be HOST:PORT, the --peer address of a node", addr)
	}
	bad(c.Expect < 0, "expect: %d is negative", c.Expect)
	bad(c.Expect > 0 && len(c.Join) == 0, "expect: requires --join with the same list of initial nodes on each node")
	bad(c.Expect > 0 && len(c.Join) >= 2*c.Expect, "expect: %d of the %d --join nodes is not a majority, so two groups could each create a cluster; must be %d or more", c.Expect, len(c.Join), len(c.Join)/2+1)
	bad(c.Weight < 1 || c.Weight > maxWeight, "weight: %d is not from 1 to %d", c.Weight, maxWeight)
	if err := topology.CheckZone(c.Zone); err != nil {
		errs = append(errs, fmt.Errorf("zone: %w", err))
	}
	bad(c.Attach != AttachAuto && c.Attach != AttachManual, "attach: %q is neither %q nor %q", c.Attach, AttachAuto, AttachManual)
	bad(c.AutoReplace < 0 || c.AutoReplace > maxAutoReplace, "auto-replace: %v is not from %v to %v; use 0 to disable it", c.AutoReplace, c.MinAutoReplace, maxAutoReplace)
	bad(c.DataDir == "", "data: must not be empty")
	bad(c.Store != StoreDisk && c.Store != StoreMemory, "store: %q is neither %q nor %q", c.Store, StoreDisk, StoreMemory)
	bad(c.Sync != "always" && c.Sync != "interval" && c.Sync != "off", "sync: %q must be always, interval or off", c.Sync)
	bad(!ring.IsValidBucketCount(c.Buckets), "buckets: %d is not a power of two from %d to %d", c.Buckets, ring.MinBuckets, ring.MaxBuckets)
	bad(c.CacheBytes < minCache, "cache: %d bytes is below the minimum of %d", c.CacheBytes, minCache)
	bad(c.MemoryBytes < minMemory, "memory: %d bytes is below the minimum of %d", c.MemoryBytes, minMemory)
	errs = append(errs, c.ClientLimits.Validate())
	like := DefaultConfig()
	for _, a := range []struct{ name, addr, like string }{{"listen", c.Listen, like.Listen}, {"peer", c.Peer, like.Peer}, {"http", c.HTTP, like.HTTP}} {
		if a.addr == "" && (a.name == "http" || a.name == "listen" && c.Network != nil) {
			continue
		}
		_, _, err := net.SplitHostPort(a.addr)
		bad(err != nil, "%s: %q is not HOST:PORT, as in %s", a.name, a.addr, a.like)
	}
	bad(len(c.TLS.PlaintextPorts) > 0 && c.TLS.Cert == "" && c.PeerKeyFile == "", "tls-optional: requires --tls-cert or --peer-key")
	errs = append(errs, admin.ValidateHosts(c.HTTPHosts), c.TLS.Validate(certs.PortClients, certs.PortHTTP, certs.PortPeers), topology.CheckQuorum(c.N, c.R, c.W))
	return errors.Join(errs...)
}

// syncPolicy returns the sync policy in effect, or "" for a memory store.
func (c *Config) syncPolicy() string {
	if c.Store == StoreDisk {
		return c.Sync
	}
	return ""
}

// settings are what stats settings shows.
func (c *Config) settings() (out stats.Lines) {
	out.AddLimits(&c.ClientLimits, c.Listen)
	out.Add("data", c.DataDir)
	out.Add("store", c.Store)
	out.Add("sync", c.Sync)
	out.Add("cache", c.CacheBytes)
	out.Add("memory", c.MemoryBytes)
	out.Add("n", c.N)
	out.Add("r", c.R)
	out.Add("w", c.W)
	return out
}
