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
	"unkai/internal/datadir"
	"unkai/internal/peer"
)

// enter finds the topology: on disk, or by joining a cluster, or as the first of one.
func (m *Membership) enter(ctx context.Context) error {
	file := m.cfg.Dir.TopologyFile()
	first := m.cfg.InitialTopology
	if _, err := os.Stat(string(file)); errors.Is(err, fs.ErrNotExist) {
		if _, err := os.Stat(m.cfg.Dir.StorePath()); err == nil {
			return fmt.Errorf("%s has a store but no file %s, which is needed to locate its keys; restore the whole directory from a copy", m.cfg.DataDir, filepath.Base(string(file)))
		}
		if len(m.cfg.Join) > 0 {
			// A node that is not new has lost what it held and decided, if it was a member.
			top, err := m.join(ctx, !m.cfg.Dir.IsNew() && !m.voter.voted())
			if err != nil {
				return err
			}
			first = func() (topology.Topology, error) { return *top, nil }
		}
	}
	own, err := manager.Open(manager.Config{
		Self: m.cfg.Self.ID, TopologyFile: managed{file}, PaxosFile: managed{m.cfg.Dir.PaxosFile()}, Network: asker{m},
		Now: m.cfg.Clock.Now, Earliest: m.cfg.Clock.Earliest, Log: m.cfg.Log, OnTopologyChange: m.changed, Rand: m.cfg.Rand, Timeout: time.Second,
	}, first)
	if err != nil {
		return err
	}
	if err := m.voter.close(); err != nil {
		return errors.Join(err, own.Close())
	}
	if m.stale {
		if err := m.rejoinStale(ctx, own); err != nil {
			return errors.Join(err, own.Close())
		}
	}
	m.manager.Store(own)
	top := own.Topology()
	if _, ok := top.Node(m.cfg.Self.ID); !ok {
		return fmt.Errorf("%s: node %v: %w", m.cfg.DataDir, m.cfg.Self.ID, topology.ErrRemoved)
	}
	m.drained.note(top, m.cfg.Self.ID)
	m.gossiper.keep(top)
	return m.keepLevel(top)
}

// changed hears of every change after the first topology.
func (m *Membership) changed() {
	top := m.Topology()
	if top == nil {
		return // a flush that was due may come before this node is a member again
	}
	if err := m.keepLevel(top); err != nil {
		m.cfg.Log.Error("failed to mark the data directory as unreadable by earlier releases", "err", err,
			"hint", "check the disk's health, free space and permissions; do not start an earlier release on this directory")
	}
	m.gossiper.wake()
	m.cfg.OnTopologyChange(top)
	m.checkMembership(top)
}

// Topology is the newest that this node knows; nil before there is one.
func (m *Membership) Topology() *topology.Topology {
	if own := m.manager.Load(); own != nil {
		return own.Topology()
	}
	return nil
}

// LatestTopology is the newest topology that this node and the managers know, as far as
// they answer: an operator at one node must not be told what is over, or not begun,
// because it has not heard of what was decided at another. Nil before there is one.
func (m *Membership) LatestTopology(ctx context.Context) *topology.Topology {
	top := m.Topology()
	if top == nil {
		return nil
	}
	var others []unkai.NodeID
	for _, id := range top.Managers {
		if id != m.cfg.Self.ID && m.network.IsAlive(id) {
			others = append(others, id)
		}
	}
	peer.FanOut(ctx, others, time.Second, func(ctx context.Context, id unkai.NodeID) error {
		err := m.manager.Load().FetchTopology(ctx, id)
		if err != nil {
			m.cfg.Log.Debug("failed to fetch the topology from a manager", "node", id.String(), "err", err)
		}
		return err
	})
	return m.Topology()
}

// ChangeTopology has the managers decide what f makes of the newest topology; this node may be the
// only one.
func (m *Membership) ChangeTopology(ctx context.Context, f func(*topology.Topology) (topology.Topology, error)) (*topology.Topology, error) {
	if m.IsQuarantined() {
		return nil, ErrQuarantined
	}
	return m.manager.Load().ChangeTopology(ctx, f)
}

// HasPendingProposal reports whether a topology was proposed and not decided yet; then Finish has it
// decided.
func (m *Membership) HasPendingProposal() bool { return m.manager.Load().HasPendingProposal() }

// FinishProposal has a proposed topology decided.
func (m *Membership) FinishProposal(ctx context.Context) error {
	return m.manager.Load().FinishProposal(ctx)
}

// UpdateSince is what has changed since a topology that a follower knows; see manager.Known.
func (m *Membership) UpdateSince(known json.RawMessage) (json.RawMessage, error) {
	own := m.manager.Load()
	if own == nil {
		return nil, errNoMember
	}
	return own.UpdateSince(known)
}

// MemberAddrs are the addresses of the members, by their ids.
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

var errNoMember = errors.New("this node is not a member yet")

// ManagerStats counts what this node's manager did.
func (m *Membership) ManagerStats() manager.Stats { return m.manager.Load().Stats() }

// NotifyNewerTopology notes that another node has a newer topology, which is then fetched.
func (m *Membership) NotifyNewerTopology(from unkai.NodeID) {
	select {
	case m.newer <- from:
	default: // one is being fetched; if that is not new enough it will be noticed
	}
}

const (
	// fetchesAtOnce bounds from how many nodes a newer topology is fetched at once, and
	// fetchAgain is after what time another one is asked: the first may be dead by now.
	fetchesAtOnce = 4
	fetchAgain    = 50 * time.Millisecond
)

// followTopology fetches newer topologies from nodes that have them.
func (m *Membership) followTopology(ctx context.Context) {
	under, done := map[unkai.NodeID]bool{}, make(chan unkai.NodeID)
	var last time.Time
	for {
		select {
		case <-ctx.Done():
			for range under {
				<-done
			}
			return
		case id := <-done:
			delete(under, id)
		case from := <-m.newer:
			if under[from] || len(under) == fetchesAtOnce || len(under) > 0 && time.Since(last) < fetchAgain {
				continue
			}
			under[from], last = true, time.Now()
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
	if err := m.manager.Load().FetchTopology(ctx, from); err != nil {
		m.cfg.Log.Debug("failed to fetch a newer topology", "node", from.String(), "err", err)
	}
}

// serveManagers answers another node's manager.
func (m *Membership) serveManagers(from unkai.NodeID, question []byte) ([]byte, error) {
	own := m.manager.Load()
	if own == nil {
		return nil, errNoMember
	}
	return own.Serve(from, question), nil
}

// asker lets the manager ask other nodes.
type asker struct{ m *Membership }

// Call implements manager.Network.
func (a asker) Call(ctx context.Context, to unkai.NodeID, question []byte) ([]byte, error) {
	return peer.CallSync(ctx, &a.m.network, to, peer.MsgTopology, question)
}

// managed is a file of the manager's, which has an error of its own for what may not have
// been saved.
type managed struct{ datadir.File }

// Save implements manager.File.
func (f managed) Save(b []byte) error { return translated(f.File.Save(b)) }

func translated(err error) error {
	if errors.Is(err, datadir.ErrSaveInDoubt) {
		return uncertain{err}
	}
	return err
}

// uncertain is manager.ErrUncertain, and what it wraps.
type uncertain struct{ error }

func (u uncertain) Is(target error) bool { return target == manager.ErrUncertain }

func (u uncertain) Unwrap() error { return u.error }
