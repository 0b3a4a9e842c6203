package node

import (
	"context"
	"net"
	"time"

	"unkai/internal/base/setting"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/security/certs"
	"unkai/internal/store/datadir"
)

// Check runs the steps of Start that read the settings' files. It binds no port and changes no file,
// so a node may be running with the same settings. It returns nil as the status without a certificate.
func Check(cfg Config) (*certs.Status, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	store, err := certs.Open(cfg.TLS, cfg.Log)
	if err != nil {
		return nil, err
	}
	defer store.Close()
	s := servers{env: &env{cfg: cfg}, certs: store}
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
	return store.Status(), cfg.checkAdvertisedPeer()
}

// lookupTimeout outlasts a first name server that does not respond.
const lookupTimeout = 10 * time.Second

// checkAdvertisedPeer only warns of a name that does not resolve, because only other hosts need to resolve it.
func (c *Config) checkAdvertisedPeer() error {
	host, _, err := net.SplitHostPort(c.AdvertisePeer)
	if err != nil {
		return nil // The setting is empty, because Validate has checked it
	}
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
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

// addInitialUsers adds users to the first topology of a cluster, and requires authentication if there
// are any.
func addInitialUsers(top *topology.Topology, users []topology.User) error {
	if len(users) == 0 {
		return nil
	}
	next := *top
	var err error
	for _, u := range users {
		next, err = next.SetUser(u)
		if err != nil {
			return setting.Errorf("initial-users", "%w", err)
		}
	}
	next, err = next.SetAuthRequired(true)
	if err != nil {
		return setting.Errorf("initial-users", "no user has the operate permission")
	}
	top.UserTable = next.UserTable
	return nil
}

// validateInitialUsers adds the users to a throwaway topology, which runs the checks of a real one.
func (c *Config) validateInitialUsers() error {
	if len(c.InitialUsers) == 0 {
		return nil
	}
	defaults := DefaultConfig()
	top := topology.New(1, defaults.Buckets, defaults.N, defaults.R, defaults.W, topology.Node{ID: 1, Weight: 1})
	top.RaisedLevel = c.FeatureLevel
	return addInitialUsers(&top, c.InitialUsers)
}
