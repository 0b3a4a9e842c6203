package membership

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/health/finding"
)

// This file detects three kinds of [api.Finding]: writes to the data directory fail (failedWrites), the node
// does not follow the topology (topologyLag), and two running nodes cannot reach each other (brokenLink).
// Heartbeats carry the findings to the other nodes.

// The values of api.Finding.Task that this package reports.
const (
	taskTopology      = "topology"
	taskVotes         = "votes"
	taskDataDirectory = "data_directory"
)

// failedWrites holds the writes to the data directory that have failed, until a retry succeeds. The zero
// value is empty.
type failedWrites struct {
	mu     sync.Mutex
	byTask map[string]*failedWrite
}

type failedWrite struct {
	err   error
	retry func() error
}

// record reports whether the task has just started to fail.
func (f *failedWrites) record(task string, err error, retry func() error) (isNew bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.byTask == nil {
		f.byTask = map[string]*failedWrite{}
	}
	isNew = f.byTask[task] == nil
	f.byTask[task] = &failedWrite{err, retry}
	return isNew
}

func (f *failedWrites) list() map[string]*failedWrite {
	f.mu.Lock()
	defer f.mu.Unlock()
	return maps.Clone(f.byTask)
}

// retryAll repeats each write once.
func (f *failedWrites) retryAll() {
	writes := f.list()
	for _, task := range slices.Sorted(maps.Keys(writes)) {
		if writes[task].retry() != nil {
			continue
		}
		f.mu.Lock()
		if f.byTask[task] == writes[task] { // Otherwise a later write has failed during the retry
			delete(f.byTask, task)
		}
		f.mu.Unlock()
	}
}

// ReportFailedWrite reports this node as at risk until retry succeeds. The node calls retry about once
// per second. task names the file.
func (e *env) ReportFailedWrite(task string, err error, retry func() error) {
	if e.failedWrites.record(task, err, retry) {
		e.beatNow.Notify()
	}
}

// maxTopologyLag is how long a node may take to install a topology that a peer has reported.
// Every node lags briefly after each change, which must not count as an impairment.
const maxTopologyLag = 5 * time.Second

// topologyLag detects that this node does not follow the topology. It does so at once if the node fails to
// save a committed topology. For any other cause, peers must have reported a newer one for maxTopologyLag.
// The zero value is ready for use.
type topologyLag struct {
	// behindAt is the epoch at which the node is stuck, or 0. Requests read it without the lock.
	behindAt atomic.Uint32

	mu          sync.Mutex
	epoch       kv.Epoch  // This node's epoch; the fields below apply only while it is current
	first, last time.Time // When peers have reported a newer epoch
	err         error     // Why the last fetch or save has failed
	isUnsaved   bool      // A committed topology could not be saved
}

// isBehind reports whether the node is stuck at its current epoch. Such a node is not ready to serve.
func (l *topologyLag) isBehind(current kv.Epoch) bool {
	at := l.behindAt.Load()
	return at != 0 && at == uint32(current)
}

// update calls change with the state for the current epoch. It reports whether the node has just
// fallen behind.
func (l *topologyLag) update(current kv.Epoch, change func()) (hasFallenBehind bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if current < l.epoch {
		return false
	}
	if current > l.epoch {
		l.epoch = current
		l.err = nil
		l.isUnsaved = false
		l.first, l.last = time.Time{}, time.Time{}
	}
	if time.Since(l.last) > maxTopologyLag { // No reachable peer has a newer topology to fetch
		l.first, l.last = time.Time{}, time.Time{}
	}
	change()
	if !l.isUnsaved && l.last.Sub(l.first) < maxTopologyLag {
		l.behindAt.Store(0)
		return false
	}
	return l.behindAt.Swap(uint32(current)) != uint32(current)
}

func (l *topologyLag) recordNewerEpoch(current kv.Epoch) (hasFallenBehind bool) {
	return l.update(current, func() {
		l.last = time.Now()
		if l.first.IsZero() {
			l.first = l.last
		}
	})
}

func (l *topologyLag) recordFailedFetch(current kv.Epoch, err error) {
	l.update(current, func() {
		if !l.isUnsaved {
			l.err = err
		}
	})
}

func (l *topologyLag) recordFailedSave(current kv.Epoch, err error) {
	l.update(current, func() { l.err, l.isUnsaved = err, true })
}

// expireReports ends a lag of which no peer reports any more.
func (l *topologyLag) expireReports(current kv.Epoch) { l.update(current, func() {}) }

// describe returns why the node is behind, or nil.
func (l *topologyLag) describe() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.behindAt.Load() == 0:
		return nil
	case l.err == nil:
		return fmt.Errorf("it cannot follow the topology and is stuck at epoch %d", l.epoch)
	}
	return fmt.Errorf("it cannot follow the topology: %w", l.err)
}

// maxReportedUnreachable limits the unreachable members that a heartbeat lists.
// The size of a heartbeat then does not grow with the cluster.
const maxReportedUnreachable = 8

// minBrokenLinkAge is how long a peer must have failed to reach a member that this node reaches. It exceeds the
// time in which nodes reconnect after a restart or a partition.
const minBrokenLinkAge = 3 * time.Second

// brokenLink identifies a member that a peer cannot reach, although this node can.
type brokenLink struct {
	to     kv.NodeID
	bootID uint64 // Of that member
	since  time.Time
}

// listUnreachable returns the first members that this node cannot reach.
func (l *liveness) listUnreachable(top *topology.Topology) (out []kv.NodeID) {
	for _, n := range top.Nodes {
		if len(out) < maxReportedUnreachable && !l.IsReachable(n.ID) {
			out = append(out, n.ID)
		}
	}
	return out
}

// recordBrokenLinks compares the members that a peer cannot reach with those that this node reaches.
func (l *liveness) recordBrokenLinks(from kv.NodeID, unreachable []kv.NodeID) {
	var brokenLinks []brokenLink
	now := time.Now()
	for _, id := range unreachable[:min(len(unreachable), maxReportedUnreachable)] {
		isServing := l.IsReachable(id) && l.HasReportedServing(id)
		if id == l.cfg.Self.ID {
			isServing = l.cfg.IsServing()
		}
		if isServing {
			brokenLinks = append(brokenLinks, brokenLink{id, l.network.BootID(id), now})
		}
	}
	l.peers.updatePeer(from, func(p *peerState) {
		for i := range brokenLinks {
			at := slices.IndexFunc(p.brokenLinks, func(c brokenLink) bool {
				return c.to == brokenLinks[i].to && c.bootID == brokenLinks[i].bootID
			})
			if at >= 0 {
				brokenLinks[i].since = p.brokenLinks[at].since
			}
		}
		p.brokenLinks, p.brokenLinksAt = brokenLinks, now
	})
}

// listLastingBrokenLinks returns, for each peer that has one, a member that it has not reached for minBrokenLinkAge.
func (t *peerTable) listLastingBrokenLinks() map[kv.NodeID]kv.NodeID {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := map[kv.NodeID]kv.NodeID{}
	for id, p := range t.byID {
		for _, c := range p.brokenLinks {
			if p.brokenLinksAt.Sub(c.since) >= minBrokenLinkAge && time.Since(p.brokenLinksAt) < faultPollTime {
				out[id] = c.to
			}
		}
	}
	return out
}

// recordOneWayLink notes whether a heartbeat has come from a peer to which this node has no connection. It must
// precede recordBrokenLinks, which stores the time of the heartbeat.
func (l *liveness) recordOneWayLink(from kv.NodeID, status readiness) {
	isOneWay := l.network.BootID(from) == 0 && !status.stopping
	l.peers.updatePeer(from, func(p *peerState) {
		switch {
		case !isOneWay:
			p.oneWaySince = time.Time{}
		case p.oneWaySince.IsZero() || time.Since(p.brokenLinksAt) >= minBrokenLinkAge:
			p.oneWaySince = time.Now()
		}
	})
}

// IsOneWay reports whether a peer keeps sending heartbeats, although this node cannot connect to it.
func (l *liveness) IsOneWay(id kv.NodeID) bool {
	p := l.peers.get(id)
	isLasting := !p.oneWaySince.IsZero() && p.brokenLinksAt.Sub(p.oneWaySince) >= minBrokenLinkAge
	return isLasting && time.Since(p.brokenLinksAt) < minBrokenLinkAge && l.network.BootID(id) == 0
}

// listFindings returns what this node cannot do, and which peers cannot reach each other.
func (l *liveness) listFindings() (out []api.Finding) {
	if behind := l.lag.describe(); behind != nil {
		out = append(out, finding.TopologyStale.New("%v", behind))
	}
	writes := l.failedWrites.list()
	for _, task := range slices.Sorted(maps.Keys(writes)) {
		if task != taskTopology { // The lag covers it
			f := finding.DirectoryUnwritable.New("it cannot write to its data directory: %v", writes[task].err)
			f.Task = task
			out = append(out, f)
		}
	}
	brokenLinks := l.peers.listLastingBrokenLinks()
	for _, id := range slices.Sorted(maps.Keys(brokenLinks)) {
		if to := brokenLinks[id]; l.IsReachable(id) && l.IsReachable(to) {
			f := finding.LinkBroken.About(api.NodeSubject(id.String()), "it cannot reach node %v, which is running", to)
			f.Peer = to.String()
			out = append(out, f)
		}
	}
	return out
}
