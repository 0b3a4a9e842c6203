package membership

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"unkai"
	"unkai/internal/cluster/manager"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/store/datadir"
)

// openManager opens the manager with the stored topology, or one from joining or creating a
// cluster.
func (m *Membership) openManager(ctx context.Context) error {
	file := m.cfg.Dir.TopologyFile()
	initial := m.cfg.InitialTopology
	if _, err := os.Stat(string(file)); errors.Is(err, fs.ErrNotExist) {
		if _, err := os.Stat(m.cfg.Dir.StorePath()); err == nil {
			return fmt.Errorf("%s has a store but no file %s, which is needed to locate its keys; restore the whole directory from a copy", m.cfg.DataDir, filepath.Base(string(file)))
		}
		if len(m.cfg.Join) > 0 {
			// An existing directory without a topology means lost data, unless the node was still
			// bootstrapping.
			top, err := m.joinCluster(ctx, !m.cfg.Dir.IsNew() && !m.voter.hasVoted())
			if err != nil {
				return err
			}
			initial = func() (topology.Topology, error) { return *top, nil }
		}
	}
	mgr, err := manager.Open(manager.Config{
		Self: m.cfg.Self.ID, TopologyFile: managerFile{file}, PaxosFile: paxosFile{m.cfg.Dir.PaxosFile(), m.cfg.Log}, Network: managerNetwork{m},
		Now: m.cfg.Clock.Now, Earliest: m.cfg.Clock.Earliest, Log: m.cfg.Log, OnTopologyChange: m.onTopologyChange, Rand: m.cfg.Rand, Timeout: time.Second,
		PredictLateWrites: m.predictLateWrites,
	}, initial)
	if err != nil {
		return err
	}
	m.opened.Store(mgr)
	if err := m.voter.stopVoting(); err != nil || m.stale {
		return err
	}
	m.fetchNewestTopology(ctx)
	return m.activateManager(mgr)
}

// activateManager lets the manager vote and serve requests.
func (m *Membership) activateManager(mgr *manager.Manager) error {
	m.manager.Store(mgr)
	top := mgr.Topology()
	if _, ok := top.Node(m.cfg.Self.ID); !ok {
		return fmt.Errorf("%s: node %v: %w", m.cfg.DataDir, m.cfg.Self.ID, topology.ErrRemoved)
	}
	m.drained.recordTopology(top, m.cfg.Self.ID)
	m.gossiper.updateConnections(top)
	m.updateClock()
	if len(top.Nodes) == 1 { // all other nodes in the address book have been removed
		m.leaveQuarantine(m.cfg.Self.ID)
	}
	return m.raiseDirectoryFormat(top)
}

// onTopologyChange is the manager's callback for every topology after the first.
func (m *Membership) onTopologyChange() {
	top := m.Topology()
	if top == nil {
		return // a scheduled flush may commit before this node has rejoined
	}
	if err := m.raiseDirectoryFormat(top); err != nil {
		m.cfg.Log.Error("failed to mark the data directory as unreadable by earlier releases", "err", err,
			"hint", "check the disk's health, free space and permissions; do not start an earlier release on this directory")
	}
	m.gossiper.stepNow.Notify()
	m.cfg.OnTopologyChange(top)
	m.checkMembership(top)
}

// Topology returns the newest topology that this node knows, or nil if there is none yet.
func (m *Membership) Topology() *topology.Topology {
	if mgr := m.manager.Load(); mgr != nil {
		return mgr.Topology()
	}
	return nil
}

// LatestTopology is like Topology, but first fetches from the reachable managers, so that an
// operator sees the changes that were committed through other nodes.
func (m *Membership) LatestTopology(ctx context.Context) *topology.Topology {
	if m.Topology() != nil && !m.cfg.CanSkip(m.cfg.Self.ID) { // a newer topology would wait for the disk
		m.RefreshTopology(ctx)
	}
	return m.Topology()
}

// ChangeTopology commits the topology that f derives from the newest one; see
// manager.Manager.ChangeTopology.
func (m *Membership) ChangeTopology(ctx context.Context, f func(*topology.Topology) (topology.Topology, error)) (*topology.Topology, error) {
	if m.IsQuarantined() {
		return nil, ErrQuarantined
	}
	mgr := m.manager.Load()
	if mgr == nil {
		return nil, errNotMember
	}
	return mgr.ChangeTopology(ctx, f)
}

// HasPendingProposal reports whether this node has accepted a topology whose outcome it does not
// know.
func (m *Membership) HasPendingProposal() bool { return m.manager.Load().HasPendingProposal() }

// FinishProposal commits an abandoned proposal, if there is one.
func (m *Membership) FinishProposal(ctx context.Context) error {
	return m.manager.Load().FinishProposal(ctx)
}

// UpdateSince returns the changes since a gateway's topology; see manager.Manager.UpdateSince.
func (m *Membership) UpdateSince(known json.RawMessage) (json.RawMessage, error) {
	mgr := m.manager.Load()
	if mgr == nil {
		return nil, errNotMember
	}
	return mgr.UpdateSince(known)
}

// MemberAddrs returns the addresses of the members, keyed by node ID.
func (m *Membership) MemberAddrs() map[string]string {
	top := m.Topology()
	if top == nil {
		return nil
	}
	out := make(map[string]string, len(top.Nodes))
	for _, n := range top.Nodes {
		if addr := m.book.PeerAddr(n.ID); addr != "" {
			out[n.ID.String()] = addr
		}
	}
	return out
}

var errNotMember = errors.New("this node is not a member yet")

// ManagerStats returns the counters of this node's manager.
func (m *Membership) ManagerStats() manager.Stats { return m.manager.Load().Stats() }

// NotifyNewerTopology triggers a fetch from a node that has a newer topology. It does not block.
func (m *Membership) NotifyNewerTopology(from unkai.NodeID) {
	select {
	case m.newerPeer <- from:
	default: // a fetch is pending; a later message triggers another if needed
	}
}

const (
	// A fetch from another node may start after fetchHedgeDelay, because the first node may have
	// failed.
	maxConcurrentFetches = 4
	fetchHedgeDelay      = 50 * time.Millisecond
)

// followTopology fetches newer topologies from nodes that have them.
func (m *Membership) followTopology(ctx context.Context) {
	inFlight, done := map[unkai.NodeID]bool{}, make(chan unkai.NodeID)
	var lastStart time.Time
	for {
		select {
		case <-ctx.Done():
			for range inFlight {
				<-done
			}
			return
		case id := <-done:
			delete(inFlight, id)
		case from := <-m.newerPeer:
			if inFlight[from] || len(inFlight) == maxConcurrentFetches || len(inFlight) > 0 && time.Since(lastStart) < fetchHedgeDelay {
				continue
			}
			inFlight[from], lastStart = true, time.Now()
			go func() {
				m.fetchTopology(ctx, from)
				done <- from
			}()
		}
	}
}

func (m *Membership) fetchTopology(ctx context.Context, from unkai.NodeID) {
	ctx, cancel := context.WithTimeout(ctx, peer.DefaultCallTimeout)
	defer cancel()
	if err := m.opened.Load().FetchTopology(ctx, from); err != nil {
		m.cfg.Log.Debug("failed to fetch a newer topology", "node", from.String(), "err", err)
	}
}

func (m *Membership) serveManagers(from unkai.NodeID, request []byte) ([]byte, error) {
	mgr := m.manager.Load()
	if mgr == nil {
		return nil, errNotMember
	}
	return mgr.Serve(from, request), nil
}

type managerNetwork struct{ m *Membership }

func (a managerNetwork) Call(ctx context.Context, to unkai.NodeID, request []byte) ([]byte, error) {
	return peer.CallSync(ctx, &a.m.network, to, peer.MsgTopology, request)
}

// managerFile adapts datadir.File to manager.File by translating ErrSaveInDoubt.
type managerFile struct{ datadir.File }

func (f managerFile) Save(b []byte) error { return translateSaveError(f.File.Save(b)) }

func translateSaveError(err error) error {
	if errors.Is(err, datadir.ErrSaveInDoubt) {
		return uncertainError{err}
	}
	return err
}

// uncertainError wraps an error so that it also matches manager.ErrUncertain.
type uncertainError struct{ error }

func (u uncertainError) Is(target error) bool { return target == manager.ErrUncertain }

func (u uncertainError) Unwrap() error { return u.error }
