package node

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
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

// refusal is a request of a node that this one did not admit.
type refusal struct {
	host netip.Addr
	at   time.Time
}

// refusalPeriod is how long the status reports a refusal. A joining node retries twice per second.
const refusalPeriod = 10 * time.Second

// admitPeer implements peer.Config.Admit.
func (s *servers) admitPeer(id kv.NodeID, isGateway bool, host netip.Addr) error {
	err := s.Auth.AdmitPeer(id, isGateway, host)
	if err == nil {
		return nil
	}
	if !isGateway {
		s.refusedNode.Store(&refusal{host, time.Now()})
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

// checkPeerPort warns of an unprotected peer port that other hosts can reach. It omits the warning if the cluster
// serves those hosts without credentials anyway.
func (s *servers) checkPeerPort() []api.Finding {
	if !s.isPeerPortUnprotected() || !auth.IsRemote(s.peer.Addr().String()) || s.Auth.ServesAnonymousHosts() {
		return nil
	}
	const fact = "the peer port accepts plaintext, so another host could imitate a member"
	return []api.Finding{finding.PeerPortOpen.New(fact)}
}

// checkRefusedNode reports a node that cannot join. A member that has lost its data directory has a new ID, so its host
// needs to be admitted like any other.
func (s *servers) checkRefusedNode() []api.Finding {
	r := s.refusedNode.Load()
	if r == nil || time.Since(r.at) > refusalPeriod {
		return nil
	}
	const fact = "a node on %v is refused, because it has no peer key and its host is not admitted"
	remedy := fmt.Sprintf("if it belongs to this cluster, run 'unkai user admit-hosts %v'", r.host)
	return []api.Finding{finding.NodeRefused.New(fact, r.host).WithRemedy(remedy)}
}
