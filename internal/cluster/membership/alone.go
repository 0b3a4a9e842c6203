package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/paxos"
	"unkai/internal/peer"
)

// A node that is alone in its topology, or has none, cannot ask another member whether it is current. Two facts show
// that it may not be alone:
//
//   - Its --join has a new seed, which is an address that its directory has not served with, and that belongs
//     to no removed member.
//   - A node that it does not know expects a member at its address. If that dialer is admitted, this node stops.
//     Otherwise it only pauses while the dials continue, because any host could send them.
//
// A dialer is admitted if it has credentials, or runs on a host that this node accepts without them.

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

// haveSeedsResponded is false if a member of this cluster may be down at one of the new seeds.
func (hb *Heartbeater) haveSeedsResponded(ctx context.Context) bool {
	names := hb.addrs.ListNewSeeds()
	hasResponded := peer.FanOut(ctx, names, discoverTimeout, func(ctx context.Context, name string) bool {
		return !slices.ContainsFunc(hb.addrs.resolveSeed(ctx, name), func(addr string) bool {
			return !hb.addrs.isOwnAddress(name, addr) && !hb.hasChecked(ctx, addr)
		})
	})
	return !slices.Contains(hasResponded, false)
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
	if hb.IsQuarantined() && len(hb.source.KnownTopology().Nodes) == 1 && hb.haveSeedsResponded(ctx) {
		hb.leaveQuarantine(hb.cfg.Self.ID)
	}
}

// Expect implements peer.Config.Expect. When this node dials a member, the handshake states that it expects one at that
// address, and lists the managers that it reaches. A listener that does not know this node sees a peer.ForeignDial.
func (s *topologySource) Expect(listener kv.NodeID) (e peer.Expectation) {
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

// IsDisplacing reports whether this node is alone at the address of another node, which belongs to the dialer's
// cluster. d.Want is the ID of that member, whose disk is probably not mounted.
func (s *topologySource) IsDisplacing(d peer.ForeignDial) bool {
	return d.Want != s.cfg.Self.ID && len(s.cfg.Join) == 0 && s.IsAlone()
}

// pausePeriod is how long a dial pauses a node. Members dial at least every two seconds.
const pausePeriod = 10 * time.Second

const pauseHint = "if that host has a node of this cluster, stop this node and mount its current disk, " +
	"or start it on an empty directory with --join; otherwise block that host, or set --peer-key"

// PauseIfAlone quarantines a node that has no other member, until a dialer that is not admitted has been silent for
// pausePeriod. It stores nothing, and the node does not contact the dialer.
func (s *topologySource) PauseIfAlone(d peer.ForeignDial) {
	if !s.IsAlone() || s.positions.IsOldCopy() { // An old copy serves nothing, and needs the network to rejoin
		return
	}
	s.network.objection.Store(&objection{
		reason: fmt.Errorf("this node may be a second cluster: a node on %s expects a member at its address",
			d.Address),
		advice: pauseHint,
		until:  time.Now().Add(pausePeriod),
	})
	if s.network.state.CompareAndSwap(quarantineOff, quarantineOn) {
		s.cfg.OnPeerChange()
		s.cfg.Log.Error("not serving while a node on another host expects a member of its cluster at this address",
			"from", d.Address, "data", s.cfg.DataDir, "hint", pauseHint)
	}
}

// StopIfDisplacing stops this node if IsDisplacing holds. The dialer must be admitted. The node saves a sentence about
// the dial (the evidence), so that a restart at this address does not serve while the other nodes are unreachable.
func (s *topologySource) StopIfDisplacing(d peer.ForeignDial) {
	if !s.IsDisplacing(d) {
		return
	}
	s.onExpected.Do(func() {
		s.network.state.Store(quarantineFinal)
		evidence := fmt.Sprintf("the node at %s expects node %v%s", d.Address, d.Want, s.atOwnAddress())
		err := s.cfg.Dir.ExpectedFile().Save([]byte(evidence + "\n"))
		s.cfg.OnFailure(errors.Join(s.describeExpected(evidence), err))
	})
}

// atOwnAddress returns the end of the evidence that concerns this node's address. A host name outlasts an IP address.
func (s *topologySource) atOwnAddress() string {
	return " at " + cmp.Or(s.cfg.Hostname, s.cfg.Address())
}

// checkNotExpected returns the error of an earlier StopIfDisplacing, unless the node now has --join or another address.
func (s *topologySource) checkNotExpected() error {
	file := s.cfg.Dir.ExpectedFile()
	if len(s.cfg.Join) > 0 {
		return file.Remove()
	}
	text, err := file.Load()
	evidence := strings.TrimSpace(string(text))
	_, expectation, _ := strings.Cut(evidence, " expects node ")
	hasAddress := strings.Contains(expectation, " at ") // Release 0.9.0 stored none
	namesOtherAddress := hasAddress && !strings.HasSuffix(expectation, s.atOwnAddress())
	if errors.Is(err, fs.ErrNotExist) || namesOtherAddress {
		return nil
	}
	return errors.Join(s.describeExpected(evidence), err)
}

func (s *topologySource) describeExpected(evidence string) error {
	return fmt.Errorf("%w: %s, but %s does not hold that node's data; mount its disk and start again; "+
		"if the disk is lost, start on an empty directory with --join, and run 'unkai replace'; "+
		"to run a separate cluster, change --peer, or stop the other cluster and delete %s",
		ErrAddressExpected, evidence, s.cfg.DataDir, s.cfg.Dir.ExpectedFile())
}
