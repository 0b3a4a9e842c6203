package node

import (
	"context"
	"net/netip"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/health/finding"
	"unkai/internal/security/auth"
	"unkai/internal/security/certs"
)

// This file concerns the nodes and gateways that have no peer key or certificate. Package auth decides which of them
// are admitted.

// isPeerPortUnprotected reports whether the peer port accepts connections without a key or certificate.
func (s *servers) isPeerPortUnprotected() bool {
	hasNoCredentials := s.cfg.PeerKeyFile == "" && s.cfg.TLS.CA == ""
	return s.peer != nil && (hasNoCredentials || s.cfg.TLS.AllowsPlaintext(certs.PortPeers))
}

// admitPeer implements peer.Config.Admit.
func (s *servers) admitPeer(id unkai.NodeID, isGateway bool, host netip.Addr) error {
	err := s.authenticator.AdmitPeer(id, isGateway, host)
	if err == nil {
		return nil
	}
	if _, isDue := s.refusalLog.Allow(host.String(), 10*time.Minute); isDue {
		s.cfg.Log.Warn("refused a node or gateway without credentials", "from", host.String(), "gateway", isGateway,
			"hint", "if it belongs to this cluster, use --peer-key or run 'unkai user admit-hosts'")
	}
	return err
}

// listHostsToKeep returns the hosts that must be admitted before the cluster stops trusting its network.
func (n *instance) listHostsToKeep(ctx context.Context) []string {
	if !n.servers.isPeerPortUnprotected() {
		return nil
	}
	return n.status.ListGatewayHosts(ctx)
}

func (s *servers) checkPeerPort() []api.Finding {
	if !s.isPeerPortUnprotected() || !auth.IsRemote(s.peer.Addr().String()) || s.authenticator.TrustsPeers() {
		return nil
	}
	const fact = "the peer port accepts plaintext, so another host could imitate a member"
	return []api.Finding{finding.PeerPortOpen.New(fact)}
}
