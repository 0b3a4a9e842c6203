package embed

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"unkai/internal/base/setting"
	"unkai/internal/core/kv"
	"unkai/internal/node"
	"unkai/internal/peer"
	"unkai/internal/process/lifecycle"
	"unkai/internal/security/certs"
)

// Options configures a Node. The zero value is a standalone node with no open port.
type Options struct {
	// Listen is the address for memcached clients and package client, HTTP the address for the HTTP
	// API and the unkai command, and Peer the address for other nodes and gateways. Each is
	// HOST:PORT, and port 0 selects a free port. An empty address opens no port.
	Listen, HTTP, Peer string
	// Join lists the peer addresses of nodes in the cluster to join. It requires Peer. Without it, a
	// new node creates its own cluster.
	Join []string
	// Expect lets nodes with the same Join list create a cluster once this many of them are up. It
	// must be a majority of the list. Open waits for those nodes, so open them concurrently. A node
	// that later loses its data joins the existing cluster.
	Expect int
	// Zone is the node's failure domain, such as a rack or site. Replicas are spread over the zones.
	Zone string
	// Weight is the node's relative share of the data, from 1 (the default) to 1000. Zone and Weight
	// apply when the node first joins.
	Weight int
	// TrustedNetwork gives clients, nodes and gateways on other hosts full access without credentials,
	// unless the cluster requires authentication.
	TrustedNetwork bool
	// PeerKeyFile holds a secret that all nodes share. It authenticates and encrypts the traffic
	// between them.
	PeerKeyFile string
	// TLSCertFile and TLSKeyFile are PEM files that enable TLS on Listen and HTTP. TLSCAFile holds
	// the CAs of client certificates. Without PeerKeyFile, it also enables mutual TLS on Peer.
	TLSCertFile, TLSKeyFile, TLSCAFile string

	// DisableFlushAll rejects the flush_all of memcached clients and gateways, unless it clears a cache.
	// To protect a cluster, set it or --disable-flush-all on every node.
	DisableFlushAll bool
	// FlushPrefix makes flush_all from this node's memcached clients clear only the keys with this
	// prefix, even with DisableFlushAll.
	FlushPrefix string
	// CacheBytes is the size of the read cache. The default is 256 MiB, allocated as it fills.
	CacheBytes int64
	// MaxValueBytes limits the size of a value. The default is 1 MiB, and the maximum is 64 MiB.
	MaxValueBytes int
	// RequestTimeout limits how long a read or write waits for replicas. Large values and
	// distant replicas extend it. The default is 2 seconds.
	RequestTimeout time.Duration
	// OpenTimeout limits how long Open may take if Peer is set, because a node waits indefinitely
	// for an unreachable cluster. The default is 1 minute.
	OpenTimeout time.Duration
	// Logger receives the node's log, including the audit log. By default the node logs nothing.
	Logger *slog.Logger
}

const defaultOpenTimeout = time.Minute

// validate checks the options that node.Config does not have.
func (o *Options) validate() error {
	switch {
	case o.Peer == "" && len(o.Join) > 0:
		return errors.New(
			"invalid Options.Join: requires Options.Peer, the address at which other nodes reach this one")
	case o.Peer == "" && o.PeerKeyFile != "":
		return errors.New("invalid Options.PeerKeyFile: requires Options.Peer")
	case o.OpenTimeout < 0:
		return fmt.Errorf("invalid Options.OpenTimeout: %v is negative", o.OpenTimeout)
	}
	return nil
}

func (o *Options) newConfig(dir string) node.Config {
	cfg := node.DefaultConfig()
	cfg.DataDir = dir
	cfg.Version = lifecycle.Version
	cfg.Listen = o.Listen
	cfg.HTTP = o.HTTP
	cfg.Peer = o.Peer
	cfg.Join = slices.Clone(o.Join)
	cfg.TrustedNetwork = o.TrustedNetwork
	cfg.PeerKeyFile = o.PeerKeyFile
	cfg.TLS.Files = certs.Files{Cert: o.TLSCertFile, Key: o.TLSKeyFile, CA: o.TLSCAFile}
	cfg.Expect = o.Expect
	cfg.Zone = o.Zone
	cfg.Weight = cmp.Or(o.Weight, cfg.Weight)
	cfg.DisableFlushAll = o.DisableFlushAll
	cfg.FlushPrefix = o.FlushPrefix
	cfg.CacheBytes = cmp.Or(o.CacheBytes, cfg.CacheBytes)
	cfg.MaxValue = cmp.Or(o.MaxValueBytes, cfg.MaxValue)
	cfg.RequestTimeout = cmp.Or(o.RequestTimeout, cfg.RequestTimeout)
	cfg.Log = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	if o.Peer == "" {
		cfg.Network = func(self kv.NodeID) peer.Network { return noNetwork{self} }
	}
	return cfg
}

// optionNames maps the flags of "unkai serve" to their equivalents in this package. The first match
// wins, so an entry must precede any that is a prefix of it.
var optionNames = strings.NewReplacer(
	" --cache", " Options.CacheBytes",
	" --data", " the dir argument",
	" --expect", " Options.Expect",
	" --flush-prefix", " Options.FlushPrefix",
	" --http off", " an empty Options.HTTP",
	" --http", " Options.HTTP",
	" --join", " Options.Join",
	" --listen", " Options.Listen",
	" --max-value", " Options.MaxValueBytes",
	" --peer-key", " Options.PeerKeyFile",
	" --peer", " Options.Peer",
	" --request-timeout", " Options.RequestTimeout",
	" --store", " the store",
	" --tls-ca", " Options.TLSCAFile",
	" --tls-cert", " Options.TLSCertFile",
	" --tls-key", " Options.TLSKeyFile",
	" --trusted-network", " Options.TrustedNetwork",
	" --weight", " Options.Weight",
	" --zone", " Options.Zone",
)

// optionError is an error of the node whose message names options instead of flags.
type optionError struct{ cause error }

func (e optionError) Unwrap() error { return e.cause }

func (e optionError) Error() string {
	text := e.cause.Error()
	// A setting.Error starts with its flag's name without the dashes, as in "weight: ...". Add them, so that
	// optionNames matches that name too.
	for _, invalid := range setting.Find(e.cause) {
		text = strings.Replace(text, invalid.Error(), strings.TrimSpace(optionNames.Replace(" --"+invalid.Error())), 1)
	}
	return optionNames.Replace(text)
}

func wrapOptionError(err error) error {
	if err == nil {
		return nil
	}
	return optionError{err}
}
