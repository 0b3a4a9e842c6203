package membership

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/base/humanize"
	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/store/datadir"
)

// This file starts the quarantine of a node whose data directory no peer confirms. Heartbeats end it (quarantine.go).

const (
	// checkTimeout limits how long a starting node waits for peers to check its directory. The node
	// must continue without a response, because all nodes may be starting.
	checkTimeout    = time.Second
	checkRetryDelay = 50 * time.Millisecond
	// pausePollInterval is how often a paused node on an empty directory checks whether it may start.
	pausePollInterval = 500 * time.Millisecond
)

// CheckDirectory reports whether the data directory is stale. It fails if the node must not start at this address.
func (st *StartupSteps) CheckDirectory(ctx context.Context) (isStale bool, _ error) {
	if err := st.source.checkNotExpected(); err != nil {
		return false, err
	}
	if err := st.awaitEndOfPause(ctx); err != nil {
		return false, err
	}
	return st.confirmDirectory(ctx)
}

// confirmDirectory lets the peers show their evidence about this node. It starts the quarantine if no peer
// responds. A node without a topology skips the check.
func (st *StartupSteps) confirmDirectory(ctx context.Context) (isStale bool, _ error) {
	if _, err := os.Stat(string(st.cfg.Dir.TopologyFile())); err != nil {
		return false, errors.Join(st.addrs.recordSeeds(), st.addrs.AnnounceAddress())
	}
	st.cfg.OnPhase("checking with other nodes whether the data directory is current")
	others := len(st.addrs.KnownPeers()) + len(st.cfg.Join)
	isConfirmed := others == 0 || st.checkWithPeers(ctx)
	// The handshakes have delivered the peers' evidence. Watch returns the result, and calls onOldCopy if later
	// evidence reveals an old copy.
	isStale = st.positions.Watch(st.onOldCopy)
	switch {
	case isStale:
		// An old copy needs the network to rejoin, so end any quarantine that a pause has started (awaitEndOfPause).
		st.network.state.CompareAndSwap(quarantineOn, quarantineOff)
		return true, st.positions.Save() // the node announces its address after it has dropped its data
	case isConfirmed:
		return false, errors.Join(st.addrs.recordSeeds(), st.addrs.AnnounceAddress())
	}
	if seeds := st.addrs.ListNewSeeds(); len(seeds) > 0 {
		st.cfg.Log.Warn("waiting for the new --join addresses to confirm that this node is the only member",
			"addresses", humanize.ShortList(seeds),
			"hint", "start the nodes at those addresses, or remove them from --join")
	} else {
		st.cfg.Log.Warn("waiting for another node to confirm that the data directory is current", "known", others,
			"hint", "start another node; if all addresses have changed, pass a new one with --join; "+
				"if the other nodes will never return, run 'unkai recover --lost NODE,…'")
	}
	st.network.state.CompareAndSwap(quarantineOff, quarantineOn)
	st.cfg.OnPeerChange()
	return false, nil // A new announcement would make an old copy look recent in a recovery
}

// awaitEndOfPause keeps a paused node on an empty directory from creating a cluster. A node without other members is
// paused, by a quarantine, while a node on another host expects a member of its cluster at this address (PauseIfAlone).
// The evidence of that is an objection, which expires when the other node stops dialing.
func (st *StartupSteps) awaitEndOfPause(ctx context.Context) error {
	for st.source.KnownTopology() == nil && st.network.state.Load() == quarantineOn {
		o := st.network.currentObjection()
		if o == nil {
			st.network.state.CompareAndSwap(quarantineOn, quarantineOff)
			continue
		}
		st.cfg.OnPhase(fmt.Sprintf("%v; %s", o.reason, o.advice))
		if err := wait.Sleep(ctx, pausePollInterval); err != nil {
			return err
		}
	}
	return nil
}

// Refresh replaces Run on a node that waits before it serves, for example with a damaged store. It exchanges
// heartbeats with all peers and fetches the newest topology. It fails if the node must stop.
func (st *StartupSteps) Refresh(ctx context.Context) error {
	if st.checkWithPeers(ctx) && st.IsQuarantined() {
		st.leaveQuarantine(st.cfg.Self.ID) // the ID is only logged
	}
	st.FetchNewestTopology(ctx)
	if _, ok := st.source.KnownTopology().Node(st.cfg.Self.ID); !ok {
		return fmt.Errorf("node %v: %w", st.cfg.Self.ID, topology.ErrRemoved)
	}
	return ctx.Err()
}

// newestPeer is the peer that has reported the highest epoch during a check.
type newestPeer struct {
	mu    sync.Mutex
	id    kv.NodeID
	epoch kv.Epoch
}

func (p *newestPeer) record(id kv.NodeID, epoch kv.Epoch) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if epoch >= p.epoch {
		p.id, p.epoch = id, epoch
	}
}

// FetchNewestTopology catches up with the last check, so that a removed node never starts to serve.
func (st *StartupSteps) FetchNewestTopology(ctx context.Context) {
	if st.newest.epoch > st.source.KnownTopology().Epoch {
		// If the fetch fails, the node serves no clients until it has this epoch.
		st.network.requireEpoch(st.newest.epoch)
		st.source.fetchTopology(ctx, st.newest.id)
	}
	st.newest.epoch = 0
}

// peerLocator returns the ID of a peer to contact.
type peerLocator func(context.Context) (kv.NodeID, error)

// checkWithPeers lets the peers show their evidence about this node. It tries the known addresses, and then
// the host names and --join. It reports whether any peer responded.
func (st *StartupSteps) checkWithPeers(ctx context.Context) bool {
	var known, named []peerLocator
	for _, id := range st.addrs.KnownPeers() {
		known = append(known, func(context.Context) (kv.NodeID, error) { return id, nil })
	}
	for _, addr := range append(st.addrs.unreachableHostnames(), st.cfg.Join...) {
		named = append(named, func(ctx context.Context) (kv.NodeID, error) { return st.network.Discover(ctx, addr) })
	}
	return st.pollPeers(ctx, known) || st.pollPeers(ctx, named) // all addresses may have changed
}

// pollPeers retries each peer until it responds or checkTimeout passes, and reports whether any
// responded.
func (st *StartupSteps) pollPeers(ctx context.Context, nodes []peerLocator) bool {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	var responded atomic.Bool
	wait.ForEachIndex(len(nodes), peer.MaxConcurrent, func(i int) {
		for !st.checkWithPeer(ctx, nodes[i], i < maxSmallCluster) {
			if wait.Sleep(ctx, checkRetryDelay) != nil {
				return
			}
		}
		responded.Store(true)
	})
	return responded.Load()
}

// checkWithPeer exchanges heartbeats with one peer and reports whether it responded. If full is
// set, it also fetches the peer's whole address book. Doing that with a few peers is enough.
func (st *StartupSteps) checkWithPeer(ctx context.Context, locate peerLocator, full bool) bool {
	id, err := locate(ctx)
	if err != nil || id == st.cfg.Self.ID {
		return false
	}
	req := st.briefHeartbeat()
	if full {
		req = st.fullHeartbeat()
	}
	h, err := st.exchangeHeartbeats(ctx, id, req)
	if err != nil || !canConfirmDirectory(st.source.KnownTopology(), id, h) {
		return false // the peer did not respond, or has no topology and is not a known member
	}
	st.newest.record(id, h.Epoch)
	if !full {
		maps.DeleteFunc(h.AddressBook, func(name string, _ datadir.Address) bool {
			return name != st.cfg.Self.ID.String()
		})
	}
	if err := st.applyHeartbeat(id, h); err != nil {
		st.cfg.Log.Warn("failed to persist addresses received from another node",
			"node", id.String(), "err", err, "hint", diskHint)
	}
	return true
}
