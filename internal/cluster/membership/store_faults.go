package membership

import (
	"context"
	"slices"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/peer/rpc"
)

// faultReport is what one process of a node last reported about its store.
//
// Gossip does not carry these reports, because 0.3.0 and earlier would reject the unknown fields.
// Instead, a node with faults sends heartbeats to all members, and they poll it until the faults are
// gone. A healthy cluster sends no additional message.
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

func (t *peerTable) recordFaults(id unkai.NodeID, bootID uint64, f api.StoreFaults) {
	t.updatePeer(id, func(p *peerState) { p.faults = faultReport{f, bootID, time.Now()} })
}

func (t *peerTable) listFaults() map[unkai.NodeID]faultReport {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := map[unkai.NodeID]faultReport{}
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
func (l *liveness) HasHeardFrom(id unkai.NodeID) bool { return l.peers.get(id).readiness.bootID != 0 }

func (l *liveness) ownFaults() (faults api.StoreFaults) {
	if l.cfg.StoreFaults != nil {
		faults = l.cfg.StoreFaults()
	}
	faults.Impairments = append(l.listImpairments(), faults.Impairments...)
	return faults
}

// faultyPeers returns the nodes to poll for their faults, sorted by ID.
func (l *liveness) faultyPeers() (out []unkai.NodeID) {
	for id, r := range l.peers.listFaults() {
		if time.Since(r.receivedAt) < faultPollTime || l.IsReachable(id) {
			out = append(out, id)
		}
	}
	slices.Sort(out)
	return out
}

// legacyStats is the part of a node's statistics that shows corruption.
type legacyStats struct {
	CorruptKeys int64 `json:"damaged_keys"`
}

const legacyStatsMethod rpc.Method[rpc.Empty, *legacyStats] = "stats"

// fetchLegacyFaults queries a node of 0.3.0 or earlier, whose heartbeats omit its faults.
func (l *liveness) fetchLegacyFaults(ctx context.Context, id unkai.NodeID, bootID uint64) {
	stats, err := legacyStatsMethod.CallRemote(ctx, l.cfg.RPC, id, rpc.Empty{})
	if err != nil {
		return // it is not serving or lacks the method; the next heartbeat retries
	}
	l.peers.recordFaults(id, bootID, api.StoreFaults{CorruptKeys: stats.CorruptKeys})
}
