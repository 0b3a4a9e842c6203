package status

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/health/finding"
)

// The prober finds the faults that would otherwise show only after a restart; see [peer.Transport.ProbeHandshake].
// SelfCheck.Run calls step once per second.

const (
	// probeInterval is the time between probes while they succeed. Otherwise each step probes.
	// Each probe costs a new connection, including its TLS handshake.
	probeInterval = 5 * time.Second
	// minFailedProbes outlasts the time in which the failure detector finds a paused or stopped peer.
	minFailedProbes = 3
)

// probeResults holds what the prober has found. The zero value is empty.
type probeResults struct {
	findings        atomic.Pointer[[]api.Finding]
	hasWrongAddress atomic.Bool
}

func (r *probeResults) list() []api.Finding {
	if found := r.findings.Load(); found != nil {
		return slices.Clone(*found)
	}
	return nil
}

// prober checks that this node could connect to its peers again. It probes one peer at a time, so its cost
// does not grow with the cluster. It stays with a peer until a probe succeeds or the peer is down.
type prober struct {
	*SelfCheck
	cursor   int       // Selects the next peer
	dueAt    time.Time // The time of the next probe
	suspect  kv.NodeID // The peer whose last probe has failed, or 0
	failures int       // Consecutive failed probes of suspect
}

// step checks the credentials and probes one peer, if that is due. It publishes what it finds.
func (p *prober) step(ctx context.Context) {
	if p.Port == nil || time.Now().Before(p.dueAt) {
		return
	}
	found := p.checkCredentials(ctx)
	if node, reason := p.probeConnection(ctx); node != 0 {
		found = append(found, finding.NewConnectionsFail.About(api.NodeSubject(node.String()), "%s", reason))
	}
	p.probes.findings.Store(&found)
	if p.suspect == 0 && len(found) == 0 {
		p.dueAt = time.Now().Add(probeInterval)
	}
}

// checkCredentials checks that the peer key, the address and the certificate belong to this node.
func (p *prober) checkCredentials(ctx context.Context) (found []api.Finding) {
	if err := p.CheckPeerKey(); err != nil {
		found = append(found, finding.PeerKeyUnusable.New("it could not restart: %v", err))
	}
	owner := p.findAddressOwner(ctx)
	p.probes.hasWrongAddress.Store(owner != 0)
	if owner != 0 {
		const fact = "it advertises the address %s, which leads to node %v"
		return append(found, finding.AddressWrong.New(fact, p.Address(), owner))
	}
	if err := p.Certs.CheckHost(p.listHosts()); err != nil {
		f := finding.CertificateMisplaced.New("%v", err)
		if p.Certs.AllClientsNeedTLS() { // The server cannot count the clients that reject its certificate
			f.Severity = api.SeverityCritical
		}
		found = append(found, f)
	}
	return found
}

// probeConnection returns the node that keeps new connections from opening, or 0.
func (p *prober) probeConnection(ctx context.Context) (culprit kv.NodeID, reason string) {
	peers := p.listServingPeers()
	if !slices.Contains(peers, p.suspect) {
		p.suspect, p.failures = 0, 0
	}
	if len(peers) == 0 {
		return 0, ""
	}
	target := p.suspect
	if target == 0 {
		target = p.nextPeer(peers)
	}
	err := p.Port.ProbeHandshake(ctx, target)
	if err == nil || ctx.Err() != nil {
		p.suspect, p.failures = 0, 0
		return 0, ""
	}
	p.suspect = target
	p.failures++
	if p.failures < minFailedProbes {
		return 0, ""
	}
	// A successful probe of another peer shows that the fault is the target's.
	others := slices.DeleteFunc(peers, func(id kv.NodeID) bool { return id == target })
	if len(others) > 0 && p.Port.ProbeHandshake(ctx, p.nextPeer(others)) == nil {
		return target, fmt.Sprintf("it accepts no new connection from node %v: %v", p.Self, err)
	}
	return p.Self, fmt.Sprintf("it cannot open a new connection to node %v: %v", target, err)
}

// nextPeer returns the peers in turn. Each node starts at another one.
func (p *prober) nextPeer(peers []kv.NodeID) kv.NodeID {
	p.cursor++
	after, _ := slices.BinarySearch(peers, p.Self)
	return peers[(after+p.cursor-1)%len(peers)]
}

// listServingPeers returns the peers that count as up, sorted by ID.
func (p *prober) listServingPeers() []kv.NodeID {
	top := p.Members.Topology()
	isServing := p.Members.ServingFunc(top)
	peers := slices.DeleteFunc(top.NodeIDs(), func(id kv.NodeID) bool { return id == p.Self || !isServing(id) })
	slices.Sort(peers)
	return peers
}
