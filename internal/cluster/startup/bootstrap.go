package startup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"time"

	"unkai/internal/base/humanize"
	"unkai/internal/cluster/membership"
	"unkai/internal/core/kv"
	"unkai/internal/core/paxos"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/peer/rpc"
	"unkai/internal/store/datadir"
)

// Nodes that have the same --join and --expect E, and find no cluster, bootstrap one together. The
// first topology is a Paxos instance with a quorum of E among the nodes at the --join addresses.
// Each vote is durable before it is sent. There must be fewer than 2E such nodes, so any two
// quorums intersect and only one topology is chosen. See docs/decisions/topology.md.

const bootstrapMethod rpc.Method[*bootstrapRequest, *bootstrapResponse] = "begin"

const (
	// bootstrapDelay is how long a node waits before it proposes a new cluster. If all nodes in
	// --join have lost their disks, the remaining members contact them within this time.
	bootstrapDelay = 5 * time.Second
	// voteTimeout is short, because each Paxos phase waits for every node, including a stalled one. A node that
	// misses it counts as not having voted.
	voteTimeout = time.Second // for each round of votes
)

// A running cluster must check this address twice while the node waits.
const _ = uint64(bootstrapDelay - 2*membership.SeedCheckInterval)

// bootstrapRequest is a Paxos prepare or, if it has a topology, an accept. Without a ballot it only
// asks whether the node is up.
type bootstrapRequest struct {
	Expect   int          `json:"expect"`
	Ballot   paxos.Ballot `json:"ballot"`
	Topology []byte       `json:"topology,omitempty"`
}

type bootstrapResponse struct {
	Node  topology.Node `json:"node"`
	OK    bool          `json:"ok"`
	State paxos.State   `json:"state"` // before the request
	// FeatureLevel is the highest level that the node supports.
	FeatureLevel int `json:"level,omitempty"`
}

// bootstrapVoter is this node's Paxos acceptor for the first topology.
type bootstrapVoter struct {
	file datadir.File

	mu            sync.Mutex
	state         *paxos.State // nil if this node does not vote
	clusterSeenAt time.Time    // when a member of an existing cluster last failed to admit this node
}

// errClusterExists is why a non-member declines to vote. The surviving members have the data, but
// cannot admit a node until other members return.
var errClusterExists = errors.New(
	"a cluster already exists but cannot admit this node now; check whether a majority of its nodes is down")

// recordClusterSeen suspends voting for a while, because a cluster already exists.
func (v *bootstrapVoter) recordClusterSeen() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.clusterSeenAt = time.Now()
}

func (v *bootstrapVoter) hasSeenCluster() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.hasSeenClusterLocked()
}

func (v *bootstrapVoter) hasSeenClusterLocked() bool {
	return !v.clusterSeenAt.IsZero() && time.Since(v.clusterSeenAt) < 2*bootstrapDelay
}

func (v *bootstrapVoter) startVoting() error {
	v.mu.Lock()
	defer v.mu.Unlock()
	state := paxos.State{Epoch: 1}
	text, err := v.file.Load()
	if err == nil {
		err = json.Unmarshal(text, &state)
	} else if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	if err != nil {
		return fmt.Errorf("read the promise for the first topology: %w", err)
	}
	v.state = &state
	return nil
}

// stopVoting permanently ends voting and deletes the acceptor state, which a member does not need.
func (v *bootstrapVoter) stopVoting() error {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.state = nil
	return v.file.Remove()
}

func (v *bootstrapVoter) handleVote(req *bootstrapRequest) (*bootstrapResponse, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.state == nil {
		return nil, errors.New("this node is or was a member of a cluster")
	}
	if v.hasSeenClusterLocked() {
		return nil, errClusterExists
	}
	resp := &bootstrapResponse{State: *v.state}
	next := *v.state
	switch {
	case req.Ballot == (paxos.Ballot{}):
		// Persist the first contact, because the first topology may now include this node. Without the file, the
		// node would assume after a restart that it has lost its data (openManager). The proposer ignores this OK.
		resp.OK = !v.hasVoted()
	case req.Topology == nil:
		next, resp.OK = v.state.Prepare(req.Ballot)
	default:
		if _, err := topology.Decode(req.Topology); err != nil {
			return nil, err
		}
		next, resp.OK = v.state.Accept(req.Ballot, req.Topology)
	}
	if !resp.OK {
		return resp, nil
	}
	text, err := json.Marshal(next)
	if err == nil {
		err = v.file.Save(text)
	}
	if err != nil {
		return nil, fmt.Errorf("persist the promise for the first topology: %w", err)
	}
	v.state = &next
	return resp, nil
}

// hasVoted reports whether this node has taken part in a bootstrap and has not served as a member
// since. If the first topology includes such a node, the node has no data to lose.
func (v *bootstrapVoter) hasVoted() bool {
	_, err := v.file.Load()
	return err == nil
}

// bootstrapper creates a cluster together with the other seed nodes.
type bootstrapper struct {
	cfg      config
	peerAddr func(kv.NodeID) string

	voter bootstrapVoter
}

func (b *bootstrapper) onBootstrap(_ kv.NodeID, req *bootstrapRequest) (*bootstrapResponse, error) {
	switch {
	case b.cfg.Expect == 0:
		return nil, errors.New("this node was started without --expect")
	case b.cfg.Expect != req.Expect:
		return nil, fmt.Errorf("this node has --expect %d, but another has %d; use the same value on all nodes",
			b.cfg.Expect, req.Expect)
	}
	resp, err := b.voter.handleVote(req)
	if err != nil {
		return nil, err
	}
	resp.Node = b.cfg.Self
	resp.FeatureLevel = topology.MaxFeatureLevel
	return resp, nil
}

// tryBootstrap creates a cluster if enough seed nodes are up, and returns its first topology.
// Otherwise the error describes what is missing.
func (b *bootstrapper) tryBootstrap(
	ctx context.Context, seeds []membership.Seed, waited time.Duration,
) (*topology.Topology, error) {
	self, expect := b.cfg.Self.ID, b.cfg.Expect
	var ids []kv.NodeID
	var missing []string
	for _, p := range seeds {
		if p.Err != nil {
			missing = append(missing, fmt.Sprintf("%s (%v)", p.Name, p.Err))
		}
		for _, id := range p.Nodes {
			if !slices.Contains(ids, id) {
				ids = append(ids, id)
			}
		}
	}
	if !slices.Contains(ids, self) {
		return nil, fmt.Errorf(
			"no --join address leads to this node, so it waits for the others to create the cluster; missing: %s",
			formatList(missing))
	}
	if len(ids) >= 2*expect {
		return nil, fmt.Errorf("--join leads to %d nodes, so two groups of %d could each create a cluster; use an --expect of %d or more on all nodes",
			len(ids), expect, len(ids)/2+1)
	}
	slices.Sort(ids)
	responses, maxBallot, errs := b.requestVotes(ctx, ids, &bootstrapRequest{Expect: expect})
	missing = append(missing, errs...)
	switch {
	case len(responses) < expect:
		return nil, fmt.Errorf("%d of the %d nodes that --expect requires are up; missing: %s",
			len(responses), expect, formatList(missing))
	case waited < bootstrapDelay:
		return nil, errors.New("checking for an existing cluster")
	// Mostly defer to the lowest ID, to avoid dueling proposers.
	case responses[0].Node.ID != self && b.cfg.Rand()%8 != 0:
		return nil, fmt.Errorf("waiting for node %v to create the cluster", responses[0].Node.ID)
	}
	return b.proposeFirstTopology(ctx, ids, responses, maxBallot)
}

// proposeFirstTopology runs both Paxos phases, and returns the chosen topology if it includes this
// node.
func (b *bootstrapper) proposeFirstTopology(
	ctx context.Context, ids []kv.NodeID, responses []*bootstrapResponse, maxBallot paxos.Ballot,
) (*topology.Topology, error) {
	first, err := b.cfg.InitialTopology()
	if err != nil {
		return nil, err
	}
	var others []topology.Node
	for _, resp := range responses {
		// A voter rejects a topology of a level that it does not support.
		first.RaisedLevel = min(first.RaisedLevel, resp.FeatureLevel)
		if resp.Node.ID != b.cfg.Self.ID {
			others = append(others, resp.Node)
		}
	}
	if first, err = first.Bootstrap(others...); err != nil {
		return nil, err
	}
	value, err := json.Marshal(&first)
	if err != nil {
		return nil, err
	}
	// A majority of 2E-1 acceptors is E.
	p := paxos.NewProposer(b.cfg.Self.ID, 2*b.cfg.Expect-1, value, maxBallot)
	for _, accept := range []bool{false, true} {
		req := &bootstrapRequest{Expect: b.cfg.Expect, Ballot: p.Ballot}
		if accept {
			req.Topology = p.Value()
			p.StartAccept()
		}
		votes, _, errs := b.requestVotes(ctx, ids, req)
		for _, resp := range votes {
			switch {
			case !resp.OK:
				p.RecordReject(resp.State.Promised)
			case accept:
				p.RecordAccept()
			default:
				p.RecordPromise(resp.State)
			}
		}
		if !p.HasQuorum() {
			return nil, fmt.Errorf("%d nodes must agree to create the cluster, and have not yet: %s",
				b.cfg.Expect, formatList(errs))
		}
	}
	top, err := topology.Decode(p.Value())
	if err != nil {
		return nil, err
	}
	if _, ok := top.Node(b.cfg.Self.ID); !ok {
		return nil, errors.New("other nodes are creating the cluster")
	}
	b.cfg.Log.Info("created a new cluster", "nodes", len(top.Nodes), "cluster", fmt.Sprintf("%016x", top.ClusterID))
	return top, nil
}

// requestVotes sends req to the given nodes, which include this one. It returns the responses, the
// highest promised ballot, and a description of each failure.
func (b *bootstrapper) requestVotes(
	ctx context.Context, ids []kv.NodeID, req *bootstrapRequest,
) (responses []*bootstrapResponse, maxBallot paxos.Ballot, missing []string) {
	type result struct {
		*bootstrapResponse
		err error
	}
	for i, resp := range peer.FanOut(ctx, ids, voteTimeout, func(ctx context.Context, id kv.NodeID) result {
		resp, err := bootstrapMethod.Call(ctx, b.cfg.RPC, id, req)
		return result{resp, err}
	}) {
		if resp.err != nil {
			missing = append(missing, fmt.Sprintf("node %v at %s (%v)",
				ids[i], b.peerAddr(ids[i]), resp.err))
			continue
		}
		responses = append(responses, resp.bootstrapResponse)
		if maxBallot.Less(resp.State.Promised) {
			maxBallot = resp.State.Promised
		}
	}
	return responses, maxBallot, missing
}

// formatList joins the first few items and counts the rest.
func formatList(items []string) string {
	if len(items) == 0 {
		return "none"
	}
	return humanize.ShortList(items)
}
