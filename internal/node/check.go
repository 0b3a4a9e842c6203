package node

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/setting"
	"unkai/internal/peer"
	"unkai/internal/security/certs"
	"unkai/internal/store/datadir"
)

// Check runs the steps of Start that read the settings' files. It binds no port and changes no file,
// so a node may be running with the same settings. It returns nil as the status without a certificate.
// ctx limits the lookups of host names.
func Check(ctx context.Context, cfg Config) (*api.TLSStatus, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	store, err := certs.Open(cfg.TLS, cfg.Log)
	if err != nil {
		return nil, err
	}
	defer store.Close()
	s := servers{env: &env{cfg: cfg}, Certs: store}
	if err := s.configurePeerTLS(new(peer.Config)); err != nil {
		return nil, err
	}
	if cfg.PeerKeyFile == "" && store.HasCA() {
		if err := store.CheckNodeCertificate(); err != nil {
			return nil, err
		}
	}
	if err := datadir.Check(cfg.DataDir, cfg.Store); err != nil {
		return nil, setting.Errorf("data", "%w", err)
	}
	if err := datadir.CheckCreatable(cfg.DataDir); err != nil {
		cfg.Log.Warn("this user cannot create the data directory", "err", err,
			"hint", "create it for the node's user; the packaged service creates /var/lib/unkai itself")
	}
	return store.Status(), cfg.checkAdvertisedPeer(ctx)
}

// CheckKeepsData returns an error if a node that runs with c would not find its data after a restart with next.
func (c *Config) CheckKeepsData(next *Config) error {
	if err := datadir.CheckSameNode(next.DataDir, c.DataDir, c.Store); err != nil {
		return setting.Errorf("data", "%w", err)
	}
	return nil
}

// checkStart returns an error if a start of this node would fail now.
func (n *instance) checkStart(ctx context.Context) error {
	if n.cfg.CheckStart != nil {
		return n.cfg.CheckStart(ctx)
	}
	cfg := n.cfg
	cfg.Log = slog.New(slog.DiscardHandler) // The start has logged the warnings
	_, err := Check(ctx, cfg)
	return errors.Join(err, n.servers.checkListenNames(ctx))
}

// lookupTimeout outlasts a first name server that does not respond.
const lookupTimeout = 10 * time.Second

// checkAdvertisedPeer only warns of a name that does not resolve, because only other hosts need to resolve it.
func (c *Config) checkAdvertisedPeer(ctx context.Context) error {
	host, _, err := net.SplitHostPort(c.AdvertisePeer)
	if err != nil {
		return nil // The setting is empty, because Validate has checked it
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	if _, err := net.DefaultResolver.LookupHost(ctx, host); err != nil {
		c.Log.Warn("the host in --advertise-peer does not resolve", "err", err,
			"hint", "correct the name, unless all other nodes and gateways can resolve it")
	}
	if err := datadir.CheckAddress(c.DataDir, c.Store, c.AdvertisePeer); err != nil {
		return setting.Errorf("advertise-peer", "%w", err)
	}
	return nil
}
