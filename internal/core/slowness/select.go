package slowness

import (
	"slices"

	"unkai/internal/core/kv"
)

// A Detector measures only a few peers, so that its cost does not grow with the cluster. The member list determines
// the neighbors. A peer becomes a suspect if a request to it was late, or if another process has named it.

const (
	// A process compares its suspects with numNeighbors peers, and sends its notices to them.
	numNeighbors = 4
	// In a cluster of up to smallCluster nodes, all are neighbors. The reference is the median of their delays.
	// With fewer neighbors, two nearby nodes could set it, and an equally distant majority would appear slow.
	smallCluster = 7
	// maxNeighborCandidates limits the search for neighbors that are up and not slow.
	// It finds numNeighbors even if three quarters of the candidates are unusable.
	maxNeighborCandidates = 16
	// maxSuspects keeps the memory and the work of a step independent of the size of the cluster.
	// At the limit, the Detector ignores further suspicions.
	maxSuspects = 16
)

// selectPeers decides which peers to measure.
func (d *Detector) selectPeers(late []LateRequest) {
	neighbors := d.pickNeighbors()
	for _, p := range d.peers {
		p.isNeighbor = slices.Contains(neighbors, p.id)
		// With Confirmed, the peer reports that enough other nodes find it slow, so this process can stop measuring.
		if p.report.Confirmed && d.notices.lookUp(p.id).IsSlow() {
			p.forgetEvidence(d.now)
		}
		// A suspicion outlasts watchedUntil while a health check is unanswered (isWaiting) or the measurements suggest
		// a delay. It also lasts while a peer that was late when it disconnected has not returned (lateBootID).
		if d.now >= p.watchedUntil && !p.isWaiting && !p.gauge.hasEvidence() && p.lateBootID == 0 {
			p.isSuspect = false
			p.hasDelayedClient = false
		}
	}
	d.peers = slices.DeleteFunc(d.peers, func(p *peerState) bool {
		hasRole := p.isNeighbor || p.isSuspect
		return !hasRole || !d.isMember(p.id)
	})
	for _, id := range neighbors {
		d.trackPeer(id).isNeighbor = true
	}
	d.suspectLatePeers(late)
	d.suspectPeer(d.hint) // The peer that another process has named, or 0
	d.hint = 0
}

// pickNeighbors returns the successors of this process in a de Bruijn graph of the members. Each node
// is then the neighbor of four others, and a notice reaches 256 nodes in four hops. Slow nodes are the
// last choice.
func (d *Detector) pickNeighbors() []kv.NodeID {
	index, _ := slices.BinarySearch(d.members, d.self)
	wanted := numNeighbors
	if len(d.members) <= smallCluster {
		wanted = smallCluster
	}
	var healthy, slow []kv.NodeID
	for i := 0; i < min(len(d.members), maxNeighborCandidates) && len(healthy) < wanted; i++ {
		switch id := d.members[(numNeighbors*index+i)%len(d.members)]; {
		case id == d.self || d.describe(id).BootID == 0: // An unreachable node has no boot ID
		case d.notices.lookUp(id).IsSlow():
			slow = append(slow, id)
		default:
			healthy = append(healthy, id)
		}
	}
	return append(healthy, slow[:min(len(slow), max(numNeighbors-len(healthy), 0))]...)
}

// suspectLatePeers suspects the late neighbors, and the untracked peer with the highest latency.
// A late request does not renew the suspicion of other tracked peers. Their health checks decide whether it lasts.
// It ignores latencies that this process's own scheduling delay (noise) could explain. It also sets
// hasDelayedClient, which lets this process ask others to measure a suspect.
func (d *Detector) suspectLatePeers(late []LateRequest) {
	var latest LateRequest
	for _, r := range late {
		switch p := d.findPeer(r.To); {
		case r.Latency <= outlierFactor*d.cpu.noise():
		case p != nil && p.isNeighbor:
			d.suspectPeer(r.To)
		case p == nil && r.Latency > latest.Latency && !d.notices.lookUp(r.To).IsSlow():
			latest = r
		}
	}
	d.suspectPeer(latest.To)
	for _, r := range late {
		if p := d.findPeer(r.To); p != nil && p.isSuspect {
			p.hasDelayedClient = true
		}
	}
}

// suspectPeer starts or continues to measure a peer, unless there are too many suspects.
func (d *Detector) suspectPeer(id kv.NodeID) {
	if id == d.self || !d.isMember(id) || d.cpu.isStarved() {
		return
	}
	others := 0
	for _, p := range d.peers {
		others += countIf(p.isSuspect && p.id != id)
	}
	if others < maxSuspects {
		p := d.trackPeer(id)
		p.isSuspect = true
		p.watchedUntil = d.now + watchInterval
	}
}

// findPeer returns nil unless the peer is a neighbor or a suspect.
func (d *Detector) findPeer(id kv.NodeID) *peerState {
	for _, p := range d.peers {
		if p.id == id {
			return p
		}
	}
	return nil
}

func (d *Detector) trackPeer(id kv.NodeID) *peerState {
	p := d.findPeer(id)
	if p == nil {
		p = new(newPeerState(d.now, id, d.describe(id).BootID))
		d.peers = append(d.peers, p)
	}
	return p
}
