package homing

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/sliceutil"
	"unkai/internal/base/wait"
	"unkai/internal/core/homenode"
	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/health/finding"
	"unkai/internal/peer/rpc"
)

const (
	// pollInterval is the pause between two decisions. It bounds the rate of requests and of topology changes.
	pollInterval = time.Second
	// callTimeout limits the request for a member's counts.
	callTimeout = 500 * time.Millisecond
)

// countsMethod returns how many operations a member has coordinated. Own counts those whose origin is the caller, and
// Others the rest.
const countsMethod rpc.Method[struct{}, *counts] = "homing_counts"

// Config connects a Selector to its node.
type Config struct {
	Self           kv.NodeID
	RPC            *rpc.Endpoint
	Topology       func() *topology.Topology
	ChangeTopology func(context.Context, topology.Edit) (*topology.Topology, error)
	Peers          nodestate.Source
	// Faults returns what the running nodes report about themselves.
	Faults func() api.ClusterFaults
	// IsReady reports whether the node serves clients and follows the topology.
	IsReady func() bool
	// IsMaster reports whether the node is the Sentinel master. It is nil without a Sentinel port.
	IsMaster func() bool
	// Forwarded returns the number of operations that the node's router has sent to other nodes.
	Forwarded func() int64
	Log       *slog.Logger
}

// Selector claims and releases for one node.
type Selector struct {
	Counter Counter

	cfg     Config
	changed wait.Signal // See NotifyChange

	// Only Run uses the fields below.
	rule     homenode.Rule
	previous map[kv.NodeID]*counts // The last poll of each running member; nil without a response
	activity activity              // At the last poll
}

// activity changes whenever a client operation enters the cluster at this node, or is coordinated by it.
type activity struct {
	coordinated counts
	forwarded   int64
}

// New must be called before the network starts.
func New(cfg Config) *Selector {
	s := &Selector{
		Counter: Counter{self: cfg.Self, topology: cfg.Topology, byOrigin: map[kv.NodeID]uint64{}},
		cfg:     cfg,
		changed: wait.NewSignal(),
	}
	countsMethod.Handle(cfg.RPC, func(from kv.NodeID, _ struct{}) (*counts, error) {
		return new(s.Counter.countsFor(from)), nil
	})
	return s
}

// NotifyChange signals a new topology. It does not block.
func (s *Selector) NotifyChange() { s.changed.Notify() }

// Run claims and releases until ctx ends. A node without a Sentinel port acts only if it is the home node, which it can
// be after a restart with other settings.
func (s *Selector) Run(ctx context.Context) {
	for {
		for s.cfg.IsMaster == nil && s.cfg.Topology().HomeNode != s.cfg.Self {
			if !s.changed.Wait(ctx.Done(), nil) {
				return
			}
		}
		if wait.Sleep(ctx, pollInterval) != nil {
			return
		}
		if decision := s.decide(ctx); decision != homenode.Keep {
			s.commit(ctx, decision)
		}
	}
}

func (s *Selector) decide(ctx context.Context) homenode.Decision {
	top, view := s.cfg.Topology(), s.cfg.Peers.Load()
	if !s.cfg.IsReady() || !mayChange(top, view, s.cfg.Faults()) {
		return homenode.Keep
	}
	isHome := top.HomeNode == s.cfg.Self
	if s.cfg.IsMaster != nil && s.cfg.IsMaster() {
		return s.rule.Observe(s.poll(ctx, top, view), isHome)
	}
	s.previous = nil
	if isHome {
		return homenode.Release
	}
	return homenode.Keep
}

// mayChange reports whether the home node can change now, and without harm.
//
// A node that cannot store a new topology stops serving. The change therefore waits while a node is stalled or cannot
// write its files. It also waits while the home node is slow: if that node's disk hangs, it stops being the master
// before it counts as stalled. Routers avoid such a home node anyway. Finally, a commit needs a majority of the
// managers.
func mayChange(top *topology.Topology, view *nodestate.View, faults api.ClusterFaults) bool {
	isStalled := func(p nodestate.Peer) bool { return p.State == nodestate.Stalled }
	hasStalledNode := slices.ContainsFunc(view.Peers(), isStalled)
	if hasStalledNode || view.IsSlow(top.HomeNode) {
		return false
	}
	for _, report := range faults {
		if slices.ContainsFunc(report.Findings, concernsFiles) {
			return false
		}
	}
	return 2*sliceutil.Count(top.Managers, view.IsUp) > len(top.Managers)
}

func concernsFiles(f api.Finding) bool {
	return finding.DirectoryUnwritable.Matches(f) || finding.FilesMissing.Matches(f)
}

// poll returns the operations that the members have coordinated since the last poll.
func (s *Selector) poll(ctx context.Context, top *topology.Topology, view *nodestate.View) (added homenode.Sample) {
	current := activity{s.Counter.countsFor(s.cfg.Self), s.cfg.Forwarded()}
	if current == s.activity { // This node has been idle since the last poll, so no client would gain from a change
		return added
	}
	s.activity = current
	ids := top.NodeIDs()
	responses := map[kv.NodeID]*counts{}
	for i, response := range countsMethod.CallAll(ctx, s.cfg.RPC, ids, view.IsUp, callTimeout, struct{}{}) {
		if response != nil || view.IsUp(ids[i]) {
			responses[ids[i]] = response
		}
	}
	added = subtractCounts(responses, s.previous)
	s.previous = responses
	return added
}

// subtractCounts returns the operations between two polls. The sample is empty if a running member has missed either
// poll or has restarted in between, because the master's own clients would then seem to send everything.
func subtractCounts(current, previous map[kv.NodeID]*counts) (added homenode.Sample) {
	for id, now := range current {
		before := previous[id]
		if now == nil || before == nil {
			return homenode.Sample{}
		}
		if now.Own < before.Own || now.Others < before.Others {
			return homenode.Sample{}
		}
		added.Own += now.Own - before.Own
		added.Others += now.Others - before.Others
	}
	return added
}

// commit stores a claim or a release in the topology. After a failure, decide repeats a decision that still applies.
func (s *Selector) commit(ctx context.Context, decision homenode.Decision) {
	isClaim := decision == homenode.Claim
	_, err := s.cfg.ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
		if isHome := t.HomeNode == s.cfg.Self; isHome == isClaim {
			return topology.Topology{}, topology.ErrNoChange
		}
		if isClaim {
			return t.SetHomeNode(s.cfg.Self)
		}
		return t.SetHomeNode(0)
	})
	switch {
	case errors.Is(err, topology.ErrNoChange), ctx.Err() != nil:
	case err != nil:
		s.cfg.Log.Warn("failed to change the home node; retrying", "err", err,
			"hint", "check that most managers are reachable; all keys remain available")
	case isClaim:
		s.cfg.Log.Info("this node is now the home node, because its clients send nearly all writes")
	default:
		s.cfg.Log.Info("this node is no longer the home node")
	}
}
