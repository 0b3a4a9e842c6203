package membership

import (
	"slices"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/health/finding"
)

// faultReport is what one process of a node last reported about its store.
//
// Gossip does not carry these reports. Instead, a node with faults sends heartbeats to all members, and they
// poll it until the faults are gone. A healthy cluster sends no additional message.
//
// A report stops counting when its node restarts.
type faultReport struct {
	api.StoreFaults
	bootID     uint64
	receivedAt time.Time
}

// faultPollTime is how long after its last report an unreachable node is polled.
// Without the limit, all members would keep polling a node that has failed permanently.
const faultPollTime = time.Minute

// encodedFaults is the form of api.StoreFaults in a heartbeat. JSON omits StoreFaults.Findings, which travel as
// Impairments instead. recordFaults converts them back.
type encodedFaults struct {
	api.StoreFaults
	Impairments []api.Impairment `json:"impairments,omitempty"`
}

func encodeFaults(faults api.StoreFaults) encodedFaults {
	return encodedFaults{faults, finding.NewNodeHealth(faults.Findings).Impaired}
}

func (f encodedFaults) IsZero() bool { return f.StoreFaults.IsZero() && len(f.Impairments) == 0 }

func (t *peerTable) recordFaults(id kv.NodeID, bootID uint64, encoded encodedFaults) {
	f := encoded.StoreFaults
	f.Findings = nil
	for _, i := range encoded.Impairments {
		f.Findings = append(f.Findings, finding.FromImpairment(i))
	}
	t.updatePeer(id, func(p *peerState) { p.faults = faultReport{f, bootID, time.Now()} })
}

func (t *peerTable) listFaults() map[kv.NodeID]faultReport {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := map[kv.NodeID]faultReport{}
	for id, p := range t.byID {
		if !p.faults.IsZero() {
			out[id] = p.faults
		}
	}
	return out
}

// StoreFaults returns the reports of the running nodes, including this one, that have faults.
func (l *liveness) StoreFaults() api.ClusterFaults {
	out := api.ClusterFaults{}
	for id, r := range l.peers.listFaults() {
		if r.bootID == l.network.BootID(id) {
			out[id] = r.StoreFaults
		}
	}
	if own := l.ownFaults(); !own.IsZero() {
		out[l.cfg.Self.ID] = own
	}
	return out
}

// HasHeardFrom reports whether this process has received the status of a member.
func (l *liveness) HasHeardFrom(id kv.NodeID) bool { return l.peers.get(id).readiness.bootID != 0 }

func (l *liveness) ownFaults() (faults api.StoreFaults) {
	if l.cfg.StoreFaults != nil {
		faults = l.cfg.StoreFaults()
	}
	self := api.NodeSubject(l.cfg.Self.ID.String())
	faults.Findings = finding.Attribute(self, append(l.listFindings(), faults.Findings...))
	return faults
}

// faultyPeers returns the nodes to poll for their faults, sorted by ID.
func (l *liveness) faultyPeers() (out []kv.NodeID) {
	for id, r := range l.peers.listFaults() {
		if time.Since(r.receivedAt) < faultPollTime || l.IsReachable(id) {
			out = append(out, id)
		}
	}
	slices.Sort(out)
	return out
}
