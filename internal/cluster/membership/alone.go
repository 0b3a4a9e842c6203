package membership

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"unkai"
	"unkai/internal/core/paxos"
	"unkai/internal/peer"
)

// A node that is alone in its topology, or has none, cannot ask another member whether it is current. Two facts show
// that it may not be alone:
//
//   - Its --join has a new seed, which is an address that its directory has not served with, and that belongs
//     to no removed member.
//   - A node of another cluster expects one of its members at this node's address.

// ErrAddressExpected means that this node would run a second cluster at the address of a member of the first.
var ErrAddressExpected = errors.New("a running cluster expects another node at this node's peer address")

// ListNewSeeds returns the new seeds of a node that is its cluster's only member.
func (l *locator) ListNewSeeds() []string {
	top := l.source.KnownTopology()
	if top == nil || len(top.Nodes) > 1 {
		return nil
	}
	text, err := l.cfg.Dir.SeedsFile().Load()
	if errors.Is(err, fs.ErrNotExist) {
		return nil // The node has just been recovered, or has not served with this release
	}
	known := strings.Fields(string(text)) // Empty if the file is corrupt
	for id, a := range l.book.AllByID() {
		if slices.Contains(top.Removed, id) {
			known = append(known, a.Peer, a.HostPort)
		}
	}
	return slices.DeleteFunc(slices.Clone(l.cfg.Join), func(name string) bool { return slices.Contains(known, name) })
}

// recordSeeds must be called once this node may serve.
func (l *locator) recordSeeds() error {
	text := strings.Join(l.cfg.Join, "\n") + "\n"
	if old, err := l.cfg.Dir.SeedsFile().Load(); err == nil && string(old) == text {
		return nil
	}
	if err := l.cfg.Dir.SeedsFile().Save([]byte(text)); err != nil {
		return fmt.Errorf("record the --join addresses: %w", err)
	}
	return nil
}

// listSilentSeeds returns the new seeds at which a member of this cluster may be down.
func (hb *Heartbeater) listSilentSeeds(ctx context.Context) []string {
	names := hb.addrs.ListNewSeeds()
	hasResponded := peer.FanOut(ctx, names, discoverTimeout, func(ctx context.Context, name string) bool {
		return !slices.ContainsFunc(hb.addrs.resolveSeed(ctx, name), func(addr string) bool {
			return !hb.addrs.isOwnAddress(name, addr) && !hb.hasChecked(ctx, addr)
		})
	})
	var silent []string
	for i, name := range names {
		if !hasResponded[i] {
			silent = append(silent, name)
		}
	}
	return silent
}

// hasChecked reports whether the node at addr has shown its evidence about this one, or cannot have any.
func (hb *Heartbeater) hasChecked(ctx context.Context, addr string) bool {
	id, err := hb.network.Discover(ctx, addr)
	if err == nil && id != hb.cfg.Self.ID {
		_, err = hb.exchangeHeartbeats(ctx, id, hb.briefHeartbeat())
	}
	return err == nil || errors.Is(err, peer.ErrOtherCluster)
}

// leaveQuarantineIfAlone ends the quarantine of a cluster's only member, once its new seeds have responded.
func (hb *Heartbeater) leaveQuarantineIfAlone(ctx context.Context) {
	if hb.IsQuarantined() && len(hb.source.KnownTopology().Nodes) == 1 && len(hb.listSilentSeeds(ctx)) == 0 {
		hb.leaveQuarantine(hb.cfg.Self.ID)
	}
}

// Expect implements peer.Config.Expect.
func (s *topologySource) Expect(listener unkai.NodeID) (e peer.Expectation) {
	top := s.KnownTopology()
	if top == nil {
		return e
	}
	if _, isMember := top.Node(listener); !isMember {
		return e
	}
	e.Majority = paxos.Majority(len(top.Managers))
	for _, id := range top.Managers {
		if id == s.cfg.Self.ID || s.network.IsAlive(id) {
			e.Managers = append(e.Managers, id)
		}
	}
	return e
}

// IsAlone reports whether this node knows no other member, and would serve without one.
func (s *topologySource) IsAlone() bool {
	if top := s.KnownTopology(); top != nil {
		return len(top.Nodes) == 1
	}
	return len(s.cfg.Join) == 0
}

// OnForeignDial stops a node that is alone at the address of another cluster's member. That member's disk is probably
// not mounted. The evidence is durable, so that a restart does not serve while the other nodes are unreachable.
func (s *topologySource) OnForeignDial(d peer.ForeignDial) {
	if d.Want == s.cfg.Self.ID || len(s.cfg.Join) > 0 || !s.IsAlone() {
		return
	}
	s.onExpected.Do(func() {
		s.network.state.Store(quarantineFinal)
		evidence := fmt.Sprintf("the node at %s expects node %v", d.Address, d.Want)
		err := s.cfg.Dir.ExpectedFile().Save([]byte(evidence + "\n"))
		s.cfg.OnFailure(errors.Join(s.describeExpected(evidence), err))
	})
}

// checkNotExpected returns the error of an earlier OnForeignDial, unless the node now has --join.
func (s *topologySource) checkNotExpected() error {
	file := s.cfg.Dir.ExpectedFile()
	if len(s.cfg.Join) > 0 {
		return file.Remove()
	}
	evidence, err := file.Load()
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return errors.Join(s.describeExpected(strings.TrimSpace(string(evidence))), err)
}

func (s *topologySource) describeExpected(evidence string) error {
	return fmt.Errorf("%w: %s, but %s does not hold that node's data; mount its disk and start again; "+
		"if the disk is lost, start on an empty directory with --join, and run 'unkai replace'; "+
		"to run a separate cluster, stop the other one or change --peer, and delete %s",
		ErrAddressExpected, evidence, s.cfg.DataDir, s.cfg.Dir.ExpectedFile())
}
