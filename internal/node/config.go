package node

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strconv"
	"time"

	"unkai/internal/base/setting"
	"unkai/internal/cluster/jobs"
	"unkai/internal/core/kv"
	"unkai/internal/core/ring"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/process/serverconfig"
	"unkai/internal/process/stats"
	"unkai/internal/security/certs"
	"unkai/internal/server/sentinel"
	"unkai/internal/store"
	"unkai/internal/store/memory"
	"unkai/internal/telemetry/stat"
)

// Config configures a node. DefaultConfig returns the defaults.
//
// Listen may be empty only if Network or OnStop is set. Clients then call Node.Do. The Redis port
// requires Listen. A new node with an empty Join bootstraps its own cluster.
type Config struct {
	serverconfig.Shared
	Identity
	Addresses
	ClusterConfig
	Storage
	Environment

	// CheckStart returns an error if the program could not start this node again now. The restart check calls it,
	// and ctx limits its lookups. If it is nil, that check passes these settings to [Check].
	CheckStart func(ctx context.Context) error
}

// Identity holds the settings that describe the node itself.
type Identity struct {
	// DataDir is the directory that holds the node's ID and data.
	DataDir string
	// Weight is the node's share of the buckets relative to other nodes. Zone is its failure
	// domain, or "" if unknown.
	Weight int
	Zone   string
	// Attach is AttachAuto or AttachManual. A manual node gets no buckets until an operator
	// attaches it.
	Attach string
	// Restored declares the data directory to be a snapshot, which the node merges with those of the
	// other nodes that start with this setting.
	Restored bool
}

// Addresses holds the ports that only a node has, and the settings with which it joins.
type Addresses struct {
	// Peer is the address for other nodes and gateways. It may be empty only if Network is set.
	Peer string
	// AdvertisePeer is the address at which other nodes and gateways reach Peer, or "" to derive it.
	AdvertisePeer string
	// MaxGateways limits the connections from gateways to Peer. Each gateway uses one or two.
	MaxGateways int
	// Sentinel configures the Sentinel port, which requires Redis.
	Sentinel sentinel.Settings
	// Expect is how many of the Join nodes, including this one, bootstrap a cluster together if
	// none exists. If it is 0, the node only joins.
	Expect int
	// PeerKeyFile is the path of a secret that all nodes share. If it is set, nodes use TLS and
	// reject peers without the secret.
	PeerKeyFile string
}

// ClusterConfig holds the settings of a cluster that this node bootstraps, and the cluster
// timeouts.
type ClusterConfig struct {
	// N is the replication factor, R the read quorum and W the write quorum.
	N, R, W int
	Buckets int
	// AutoReplace is how long a node must be dead before its buckets are re-replicated
	// automatically. 0 disables automatic replacement.
	AutoReplace time.Duration
	// MinAutoReplace is the lower bound on a nonzero AutoReplace, however it is set. Validate accepts a
	// shorter delay, and clampAutoReplace raises it.
	MinAutoReplace time.Duration
	// FeatureLevel selects the formats that a new cluster may use. Tests lower it to bootstrap a
	// cluster with the formats of a lower level.
	FeatureLevel int
	// InitialUsers are added to a cluster that does not require authentication, and make it do so.
	InitialUsers []topology.User
	// GivenFlags names the settings that the operator has given. The status reports those that the cluster ignores.
	GivenFlags []string
	// DrainTimeout is how long a drained node serves its remaining clients before it is removed.
	DrainTimeout time.Duration
}

// Storage configures the node's store.
type Storage struct {
	// Store is "disk" or "memory". Sync is "always", "interval" or "off".
	Store, Sync string
	// CacheBytes sizes the disk store's cache. MemoryBytes limits the memory store.
	CacheBytes, MemoryBytes int64
	// MemTableBytes, if not zero, limits the size of each memtable of the disk store.
	MemTableBytes int64
	// MaxStoreFiles, if positive, limits the files that the disk store keeps open.
	MaxStoreFiles int
	// Engine, if not nil, replaces the store that Store selects. The node closes it.
	Engine store.Engine
	// OpenHints, if not nil, opens a replacement for the hint store. The node closes it.
	OpenHints func() (store.Engine, error)
}

// Environment holds the node's external dependencies.
type Environment struct {
	// Now returns the system time in Unix milliseconds. The simulation skews it.
	Now func() int64
	// Network, if not nil, creates a replacement for the peer port. Rand, if not nil, replaces the
	// random source for IDs and jitter.
	Network func(self kv.NodeID) peer.Network
	Rand    func() uint64
	// OnStop, if not nil, runs once before the node stops for any reason. It must wait for the
	// in-process calls of Do and ListPage, and prevent new ones.
	OnStop func()
}

// The kinds of store.
const (
	StoreDisk   = "disk"
	StoreMemory = "memory"
)

// The values of Identity.Attach.
const (
	AttachAuto   = "auto"
	AttachManual = "manual"
)

// defaultDrainTimeout gives an operator or service discovery time to redirect clients. It is kept
// short because clients that stay connected delay the next job.
const defaultDrainTimeout = time.Minute

// defaultMinAutoReplace exceeds the usual downtime of a restart or a live VM migration, so that
// neither causes a node to be replaced.
const defaultMinAutoReplace = 30 * time.Second

// DefaultConfig returns the default configuration.
func DefaultConfig() Config {
	shared := serverconfig.Default()
	shared.Log = slog.Default()
	return Config{
		Shared:         shared,
		DataDir:        "unkai-data",
		Weight:         1,
		Attach:         AttachAuto,
		Peer:           "127.0.0.1:11011",
		N:              3,
		R:              2,
		W:              2,
		Buckets:        kv.DefaultBuckets,
		FeatureLevel:   topology.MaxFeatureLevel,
		MinAutoReplace: defaultMinAutoReplace,
		DrainTimeout:   defaultDrainTimeout,
		Store:          StoreDisk,
		Sync:           "always",
		CacheBytes:     256 << 20,
		MemoryBytes:    1 << 30,
		MaxGateways:    4096,
		Now:            func() int64 { return time.Now().UnixMilli() },
	}
}

// Lower bounds on settings.
const (
	// minCache is the lowest value of --cache, in bytes.
	minCache = 8 << 20
	// minMemory is the lowest value of --memory, in bytes.
	minMemory = 8 << 20
)

// The memory store must accept minMemory.
const _ = uint64(minMemory - memory.MinLimit)

// Upper bounds on settings.
const (
	maxWeight = topology.MaxWeight

	maxAutoReplace = jobs.MaxAutoReplace
)

// Validate returns an error that lists every invalid setting.
func (c *Config) Validate() error {
	var errs setting.Errors
	hasInjectedNetwork := c.Network != nil
	isEmbedded := c.OnStop != nil
	if c.Listen != "" || (!hasInjectedNetwork && !isEmbedded) {
		errs.AddIfNoHostPort("listen", c.Listen, DefaultConfig().Listen)
	}
	if c.Peer != "" || !hasInjectedNetwork {
		errs.AddIfNoHostPort("peer", c.Peer, DefaultConfig().Peer)
	}
	errs.AddIf(c.AdvertisePeer != "" && !isDialable(c.AdvertisePeer), "advertise-peer",
		"%q is not the HOST:PORT of one host, as in db1:11011",
		c.AdvertisePeer)
	errs = append(errs, c.validateInitialUsers())
	errs.AddIf(c.Expect < 0, "expect", "%d is negative", c.Expect)
	errs.AddIf(c.Expect > 0 && len(c.Join) == 0, "expect",
		"requires --join with the same list of initial nodes on each node")
	errs.AddIf(c.Expect > 0 && len(c.Join) >= 2*c.Expect, "expect",
		"%d of the %d --join nodes is not a majority, so two groups could each create a cluster; must be %d or more",
		c.Expect, len(c.Join), len(c.Join)/2+1)
	errs.AddIf(c.Weight < 1 || c.Weight > maxWeight, "weight", "%d is not from 1 to %d", c.Weight, maxWeight)
	if err := topology.CheckZone(c.Zone); err != nil {
		errs = append(errs, setting.Errorf("zone", "%w", err))
	}
	errs.AddIf(c.Attach != AttachAuto && c.Attach != AttachManual, "attach",
		"%q is neither %q nor %q", c.Attach, AttachAuto, AttachManual)
	errs.AddIf(c.AutoReplace < 0 || c.AutoReplace > maxAutoReplace, "auto-replace",
		"%v is not from %v to %v; use 0 to disable it", c.AutoReplace, c.MinAutoReplace, maxAutoReplace)
	errs.AddIf(c.DataDir == "", "data", "must not be empty")
	errs.AddIf(c.Store != StoreDisk && c.Store != StoreMemory, "store", "%q is neither %q nor %q",
		c.Store, StoreDisk, StoreMemory)
	errs.AddIf(c.Sync != "always" && c.Sync != "interval" && c.Sync != "off", "sync",
		"%q must be always, interval or off",
		c.Sync)
	errs.AddIf(!ring.IsValidBucketCount(c.Buckets), "buckets",
		"%d is not a power of two from %d to %d", c.Buckets, ring.MinBuckets, ring.MaxBuckets)
	errs.AddIf(c.CacheBytes < minCache, "cache", "%d bytes is below the minimum of %d", c.CacheBytes, minCache)
	errs.AddIf(c.MemoryBytes < minMemory, "memory", "%d bytes is below the minimum of %d", c.MemoryBytes, minMemory)
	errs = append(errs, c.Sentinel.Validate(c.Redis.Listen))
	errs.AddIf(len(c.TLS.PlaintextPorts) > 0 && c.TLS.Cert == "" && c.PeerKeyFile == "", "tls-optional",
		"requires --tls-cert or --peer-key")
	errs = append(errs, c.Shared.Validate(certs.PortClients, certs.PortHTTP, certs.PortPeers))
	if err := topology.CheckQuorum(c.N, c.R, c.W); err != nil {
		errs = append(errs, &setting.Error{Names: []string{"n", "r", "w"}, Err: err})
	}
	return errors.Join(errs...)
}

// isDialable reports whether address names one host and one port.
func isDialable(address string) bool {
	host, portText, err := net.SplitHostPort(address)
	if err != nil || host == "" || net.ParseIP(host).IsUnspecified() {
		return false
	}
	port, err := strconv.ParseUint(portText, 10, 16)
	return err == nil && port != 0
}

// syncPolicy returns the sync policy in effect, or "" for a memory store.
func (c *Config) syncPolicy() string {
	if c.Store == StoreDisk {
		return c.Sync
	}
	return ""
}

// settingsLines returns the node's lines of the memcached command "stats settings".
func (c *Config) settingsLines() (out stat.Set) {
	stats.ReportLimits(&out, &c.ClientLimits, c.Listen)
	out.Add(c.DataDir).StatsIn("settings", "data")
	out.Add(c.Store).StatsIn("settings", "store")
	out.Add(c.Sync).StatsIn("settings", "sync")
	out.Add(c.CacheBytes).StatsIn("settings", "cache")
	out.Add(c.MemoryBytes).StatsIn("settings", "memory")
	out.Add(c.N).StatsIn("settings", "n")
	out.Add(c.R).StatsIn("settings", "r")
	out.Add(c.W).StatsIn("settings", "w")
	return out
}
