package membership

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/cluster/manager"
	"unkai/internal/core/kv"
	"unkai/internal/core/paxos"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/store/datadir"
	"unkai/internal/telemetry/stat"
)

// ChangeTimeout limits how long a node tries to commit a topology change.
const ChangeTimeout = 10 * time.Second

// topologySource owns the node's manager, and keeps its topology current. The manager stores the topology
// and runs Paxos on the next one. When a heartbeat or a rejected request reveals a newer epoch,
// followTopology fetches that topology from the peer.
//
// Every node has a manager.Manager, but "the managers" are the nodes that vote (Topology.Managers).
//
// A start passes through three sources of the topology. topologyAtStart has the content of the file, openManager holds
// the manager once that is open, and votingManager holds it once it may vote. Topology is nil until then, whereas
// KnownTopology uses the latest source that exists.
//
// The methods that use votingManager without a nil check require that Topology is not nil.
type topologySource struct {
	*env
	live *liveness

	votingManager   atomic.Pointer[manager.Manager] // nil while the node must not vote
	openManager     atomic.Pointer[manager.Manager] // the same, but set for a stale directory too
	topologyAtStart *topology.Topology              // see loadStoredTopology
	newerPeer       chan kv.NodeID                  // a node that knows a newer topology
	paxosFile       paxosFile
	onExpected      sync.Once    // see StopIfDisplacing
	drained         drainTracker // distinguishes the end of a detach from other removals
}

// Topology returns the newest topology that this node knows, or nil if there is none yet. It also returns nil
// until a node with a stale data directory has rejoined; see KnownTopology.
func (s *topologySource) Topology() *topology.Topology {
	if mgr := s.votingManager.Load(); mgr != nil {
		return mgr.Topology()
	}
	return nil
}

// Placement returns the Placement of the current topology, which must exist.
func (s *topologySource) Placement() *topology.Placement { return &s.Topology().Placement }

// View returns the data path's view of Topology, or nil if there is no topology yet.
func (s *topologySource) View() *topology.View {
	if top := s.Topology(); top != nil {
		return &top.View
	}
	return nil
}

// LatestTopology is like Topology, but first fetches from the reachable managers, so that an
// operator sees the changes that were committed through other nodes.
func (s *topologySource) LatestTopology(ctx context.Context) *topology.Topology {
	// A slow node skips the fetch, because it would have to wait for its disk to save a newer topology.
	if s.Topology() != nil && !s.cfg.Peers.Load().CanSkip(s.cfg.Self.ID) {
		s.RefreshTopology(ctx)
	}
	return s.Topology()
}

// ChangeTopology commits the topology that f derives from the newest one; see
// manager.Manager.ChangeTopology. It refuses to change a topology of an old level, which only package startup may
// raise. It gives up after ChangeTimeout, so that no caller waits long while the managers lack a majority.
func (s *topologySource) ChangeTopology(ctx context.Context, f topology.Edit) (*topology.Topology, error) {
	if s.IsQuarantined() {
		return nil, s.network.reason()
	}
	mgr := s.votingManager.Load()
	if mgr == nil {
		return nil, errNotMember
	}
	if err := mgr.Topology().CheckLevel(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, ChangeTimeout)
	defer cancel()
	return mgr.ChangeTopology(ctx, f)
}

// HasPendingProposal reports whether this node has accepted a topology whose outcome it does not
// know.
func (s *topologySource) HasPendingProposal() bool {
	return s.votingManager.Load().HasPendingProposal()
}

// FinishProposal commits an abandoned proposal, if there is one.
func (s *topologySource) FinishProposal(ctx context.Context) error {
	return s.votingManager.Load().FinishProposal(ctx)
}

// UpdateSince returns the changes since a gateway's topology; see manager.Manager.UpdateSince.
func (s *topologySource) UpdateSince(known json.RawMessage) (json.RawMessage, error) {
	mgr := s.votingManager.Load()
	if mgr == nil {
		return nil, errNotMember
	}
	return mgr.UpdateSince(known)
}

var errNotMember = errors.New("this node is not a member yet")

// ReportManager declares the statistics of this node's manager.
func (s *topologySource) ReportManager(out *stat.Set) { s.votingManager.Load().Report(out) }

// NotifyNewerTopology triggers a fetch from a node that has a newer topology. It does not block.
func (s *topologySource) NotifyNewerTopology(from kv.NodeID) {
	select {
	case s.newerPeer <- from:
	default: // a fetch is pending; a later message triggers another if needed
	}
}

const (
	// A fetch from another node may start after fetchHedgeDelay, because the first node may have
	// failed.
	// followTopology drops a notification that comes earlier or exceeds the limit. A later one starts the fetch.
	maxConcurrentFetches = 4
	fetchHedgeDelay      = 50 * time.Millisecond
)

// followTopology fetches newer topologies from nodes that have them.
func (s *topologySource) followTopology(ctx context.Context) {
	inFlight, done := map[kv.NodeID]bool{}, make(chan kv.NodeID)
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
		case from := <-s.newerPeer:
			isTooEarly := len(inFlight) > 0 && time.Since(lastStart) < fetchHedgeDelay
			if inFlight[from] || len(inFlight) == maxConcurrentFetches || isTooEarly {
				continue
			}
			inFlight[from] = true
			lastStart = time.Now()
			go func() {
				s.fetchTopology(ctx, from)
				done <- from
			}()
		}
	}
}

func (s *topologySource) fetchTopology(ctx context.Context, from kv.NodeID) {
	ctx, cancel := context.WithTimeout(ctx, peer.DefaultCallTimeout)
	defer cancel()
	mgr := s.openManager.Load()
	if err := mgr.FetchTopology(ctx, from); err != nil {
		s.lag.recordFailedFetch(mgr.Topology().Epoch, err) // reported as the cause if the node stays behind
		s.cfg.Log.Debug("failed to fetch a newer topology", "node", from.String(), "err", err)
	}
}

// onUnsavedTopology runs when the manager cannot save a committed topology, and so keeps the old one. The node
// stops serving, because the new topology may record a flush_all, whose keys clients must no longer see.
func (s *topologySource) onUnsavedTopology(current kv.Epoch, err error, retry func() error) {
	s.lag.recordFailedSave(current, err)
	s.ReportFailedWrite(taskTopology, err, retry)
}

func (s *topologySource) serveManagers(from kv.NodeID, request []byte) ([]byte, error) {
	mgr := s.votingManager.Load()
	if mgr == nil {
		return nil, errNotMember
	}
	return mgr.Serve(from, request), nil
}

func newManagerCall(network peer.Network) manager.CallFunc {
	return func(ctx context.Context, to kv.NodeID, request []byte) ([]byte, error) {
		return peer.CallSync(ctx, network, to, peer.MsgTopology, request)
	}
}

// managerFile is a manager.File that keeps a mirror of its content.
type managerFile struct{ datadir.File }

func (f managerFile) Save(b []byte) error { return f.SaveWithMirror(b) }

// KnownTopology is like Topology, but also works while the node does not take part in its cluster.
func (s *topologySource) KnownTopology() *topology.Topology {
	if mgr := s.openManager.Load(); mgr != nil {
		return mgr.Topology()
	}
	return s.topologyAtStart
}

// Close closes the manager, and saves the evidence about the other nodes.
func (s *topologySource) Close() error {
	if mgr := s.openManager.Load(); mgr != nil {
		err := mgr.Close()
		// A failure is only logged, because the store's commits include the evidence that its data relies on.
		if saveErr := s.positions.Save(); saveErr != nil {
			s.cfg.Log.Warn("failed to record the last known positions of the other nodes", "err", saveErr, "hint",
				diskHint)
		}
		return err
	}
	return nil
}

// loadStoredTopology reads the topology from the data directory before the manager is open. Without
// it the node would accept the answer of another cluster's node about whether its data is current.
func (s *topologySource) loadStoredTopology() {
	text, err := s.cfg.Dir.TopologyFile().Load()
	if err != nil {
		return // the node is new, or opening the manager reports the error
	}
	if top, err := topology.Decode(text); err == nil {
		s.topologyAtStart = top
	}
}

// RefreshTopology fetches the topology from the reachable managers, and reports whether a majority
// has responded.
func (s *topologySource) RefreshTopology(ctx context.Context) bool {
	managers := s.Topology().Managers
	fetched := peer.FanOut(ctx, managers, time.Second, func(ctx context.Context, id kv.NodeID) bool {
		// This node counts as a response without a fetch. A slow manager (CanSkip) is treated as unreachable.
		if id == s.cfg.Self.ID || !s.live.IsReachable(id) || s.cfg.Peers.Load().CanSkip(id) {
			return id == s.cfg.Self.ID
		}
		err := s.votingManager.Load().FetchTopology(ctx, id)
		if err != nil {
			s.cfg.Log.Debug("failed to fetch the topology from a manager", "node", id.String(), "err", err)
		}
		return err == nil
	})
	return len(slices.DeleteFunc(fetched, func(ok bool) bool { return !ok })) >= paxos.Majority(len(managers))
}
