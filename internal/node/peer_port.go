package node

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync/atomic"

	"unkai/internal/base/setting"
	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/peer"
	"unkai/internal/peer/positions"
	"unkai/internal/security/auth"
	"unkai/internal/security/certs"
)

// openPort opens the peer port. It makes no connection before isWired is set, and until then its callbacks
// must not use the components that need the port. The peer port carries all traffic between this node and
// other nodes and gateways.
//
// A disaster recovery changes the cluster ID. The lineage lists the cluster's other IDs, so that a rejected
// dialer can distinguish a recovery from an unrelated cluster. OnMismatch reports a dialed node with another ID.
func (n *instance) openPort(isWired *atomic.Bool) error {
	cfg := peer.Config{
		Listener:    n.servers.peer,
		Dial:        n.cfg.Dial,
		Self:        n.id,
		Address:     n.servers.peerAddress(),
		Log:         n.cfg.Log,
		MaxGateways: n.cfg.MaxGateways,
		Memory:      n.memory,
		Admit:       n.servers.admitPeer,
		Lineage:     func(id kv.NodeID, isGateway bool) peer.Lineage { return n.recovery.Lineage(id, isGateway) },
		Expect:      func(id kv.NodeID) peer.Expectation { return n.members.Expect(id) },
		OnWithdraw:  func(accepted string) { n.members.OnWithdraw(accepted) },
		Positions:   n.trackedPositions,
		OnMismatch:  func(m peer.Mismatch) { n.recovery.OnMismatch(m) },
	}
	cfg.OnForeignDial = n.onForeignDial
	cfg.ClusterID = func() uint64 {
		if isWired.Load() {
			return n.recovery.HandshakeID()
		}
		return 0
	}
	cfg.MinProtocolVersion = func() uint8 {
		if isWired.Load() {
			return n.members.MinProtocolVersion()
		}
		return 0
	}
	cfg.ZoneOf = func(id kv.NodeID) string {
		if isWired.Load() && n.members.Topology() != nil {
			return n.members.Topology().ZoneOf(id)
		}
		return ""
	}
	cfg.IsStalled = func() bool { return isWired.Load() && n.health.Peers().State(n.id) == nodestate.Stalled }
	cfg.OnConnChange = func() {
		if p := n.keys.components.Load(); p != nil && p.Controller != nil {
			p.Controller.NotifyChange()
			p.Turns.NotifyChange()
		}
	}
	err := n.servers.configurePeerTLS(&cfg)
	if err != nil {
		return err
	}
	if n.port, err = peer.Open(cfg); err != nil {
		return fmt.Errorf("open the peer port: %w", err)
	}
	return nil
}

// onForeignDial handles a dial from a node that expects a member of its own cluster at this address. This node may then
// be a second cluster by mistake, for example because it has started without the member's disk.
//
// Only an admitted dialer, which has credentials or an accepted host, can stop this node. Any host could send the other
// dials, so they at most pause a node that has no other member. That happens in three cases: the dialer belongs to this
// node's cluster; it expects another node here, and this one has no --join (IsDisplacing); or this node was recovered
// from the dialer's cluster, which still has a majority of managers (IsOutlivedBy).
func (n *instance) onForeignDial(d peer.ForeignDial) {
	switch {
	case d.IsAdmitted:
		n.members.StopIfDisplacing(d)
		n.recovery.OnForeignDial(d)
	case d.IsSameCluster || n.members.IsDisplacing(d) || n.recovery.IsOutlivedBy(d):
		n.members.PauseIfAlone(d)
	}
}

// trackedPositions returns nil for a restoring node, whose peers may be snapshots from before other recoveries.
func (n *instance) trackedPositions() *positions.Tracker {
	if n.recovery.IsRestoring() {
		return nil
	}
	return n.members.Positions()
}

// awaitCallers briefly delays a node that would serve alone. If a cluster expects a member at this address, its nodes
// dial within that time, and onForeignDial stops or pauses this node before it has served a client. A later dial still
// has that effect.
func (n *instance) awaitCallers(ctx context.Context) error {
	_, port, _ := net.SplitHostPort(n.cfg.Peer)
	if n.port == nil || port == "0" || !n.members.IsAlone() || n.recovery.Pending() != nil {
		return nil
	}
	defer n.interruptOnFailure()()
	if auth.IsRemote(n.servers.peer.Addr().String()) {
		return wait.Sleep(ctx, peer.RemoteCallerDelay)
	}
	return wait.Sleep(ctx, peer.CallerDelay)
}

// configurePeerTLS enables TLS between nodes, with the shared peer key if there is one and
// otherwise with certificates.
func (s *servers) configurePeerTLS(c *peer.Config) error {
	c.AllowPlaintext = s.cfg.TLS.AllowsPlaintext(certs.PortPeers)
	if s.cfg.PeerKeyFile == "" {
		if !s.Certs.HasCA() {
			return nil
		}
		var err error
		c.TLS, err = s.Certs.PeerConfig()
		c.IsGateway = s.Certs.IsGateway
		return err
	}
	text, err := os.ReadFile(s.cfg.PeerKeyFile)
	if err != nil {
		return fmt.Errorf("read the peer key: %w", err)
	}
	s.peerKey = text
	if c.TLS, err = peer.SharedKeyTLS(text); err != nil {
		return setting.Errorf("peer-key", "%s: %w", s.cfg.PeerKeyFile, err)
	}
	c.IsGateway, err = peer.NewGatewayKeyVerifier(text)
	return err
}

// checkPeerKey returns an error if a restart would not load a key that the peers accept.
func (s *servers) checkPeerKey() error {
	if s.cfg.PeerKeyFile == "" {
		return nil
	}
	if info, err := os.Stat(s.cfg.PeerKeyFile); err == nil && !info.Mode().IsRegular() {
		return nil // A pipe can be read only once
	}
	text, err := os.ReadFile(s.cfg.PeerKeyFile)
	if err != nil {
		return fmt.Errorf("read the peer key: %w", err)
	}
	// An operator rotates the key while the nodes run with --tls-optional peer, so the file may then hold a new one.
	isRotating := s.cfg.TLS.AllowsPlaintext(certs.PortPeers)
	if !isRotating && !bytes.Equal(bytes.TrimSpace(text), bytes.TrimSpace(s.peerKey)) {
		return fmt.Errorf("the peer key in %s has changed", s.cfg.PeerKeyFile)
	}
	return nil
}

// peerHostname returns the HOST:PORT that peers can resolve after this node's IP address changes.
// It returns "" unless --advertise-peer or --peer has a DNS name.
func (s *servers) peerHostname() string {
	host, _, err := net.SplitHostPort(cmp.Or(s.cfg.AdvertisePeer, s.cfg.Peer))
	if s.peer == nil || err != nil {
		return ""
	}
	_, parseErr := netip.ParseAddr(host)
	isIP := parseErr == nil
	if isIP || host == "" || host == "localhost" {
		return ""
	}
	_, port, err := net.SplitHostPort(s.peerAddress())
	if err != nil {
		return ""
	}
	return net.JoinHostPort(host, port)
}

// peerAddress returns the HOST:PORT at which other nodes and gateways reach this node.
func (s *servers) peerAddress() string {
	if s.cfg.AdvertisePeer != "" {
		return s.cfg.AdvertisePeer
	}
	if s.peer == nil {
		return s.cfg.Peer
	}
	addr := s.peer.Addr().String()
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return addr
	}
	// Peers cannot dial a wildcard address. Prefer the configured host name, if any.
	if ip := net.ParseIP(host); ip != nil && ip.IsUnspecified() {
		if configured, _, err := net.SplitHostPort(s.cfg.Peer); err == nil && configured != "" &&
			net.ParseIP(configured) == nil {
			return net.JoinHostPort(configured, port)
		}
		if external := externalIP(); external != "" {
			return net.JoinHostPort(external, port)
		}
	}
	return addr
}

// externalIP returns a global unicast address of this machine, or "".
func externalIP() string {
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		return ""
	}
	for _, a := range addrs {
		if ip, ok := a.(*net.IPNet); ok && ip.IP.IsGlobalUnicast() {
			return ip.IP.String()
		}
	}
	return ""
}
