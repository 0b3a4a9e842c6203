package membership

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"time"

	"unkai"
	"unkai/internal/core/paxos"
	"unkai/internal/core/topology"
	"unkai/internal/datadir"
	"unkai/internal/peer"
	"unkai/internal/peer/rpc"
)

// With --expect E and the same --join, nodes that find no cluster begin one, together: its first
// topology is a decree with E votes, of nodes at addresses that --join names. Each vote is on disk
// before it is given. Any two groups of E have a node in common, as fewer than 2E are named, so
// there is one first topology. See docs/decisions/topology.md.

const bootstrapMethod rpc.Method[*beginQuestion, *beginAnswer] = "begin"

const (
	// listenFor is how long a node listens before it takes part: a cluster that there is
	// already calls it, should all nodes have lost their disks that --join names.
	listenFor = 5 * time.Second
	beginTime = time.Second // for each round of votes
)

// beginQuestion asks for a vote: a promise, or, with a topology, to accept that. Without a ballot
// it only asks who is there.
type beginQuestion struct {
	Expect   int          `json:"expect"`
	Ballot   paxos.Ballot `json:"ballot"`
	Topology []byte       `json:"topology,omitempty"`
}

// beginAnswer is of a node that may begin a cluster.
type beginAnswer struct {
	Node  topology.Node `json:"node"`
	OK    bool          `json:"ok"`
	State paxos.State   `json:"state"` // before it was asked
}

// voter is what a node has promised about the first topology of its cluster.
type voter struct {
	file datadir.File

	mu      sync.Mutex
	state   *paxos.State // nil: this node does not vote
	cluster time.Time    // when a member last could not let this node in
}

// errCluster is why a node does not vote though it is no member: the members that are left have
// the data, and need others back before they can let anybody in.
var errCluster = errors.New("a cluster already exists but cannot admit this node now; check whether a majority of its nodes is down")

// refuse has the node not vote for a while, since there is a cluster.
func (v *voter) refuse() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.cluster = time.Now()
}

func (v *voter) refused() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.knowsCluster()
}

func (v *voter) knowsCluster() bool {
	return !v.cluster.IsZero() && time.Since(v.cluster) < 2*listenFor
}

// open has the node vote, while it looks for a cluster.
func (v *voter) open() error {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.load()
}

// close ends that for good: the node is a member, and what it promised is of no use any more.
func (v *voter) close() error {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.state = nil
	return v.file.Remove()
}

func (v *voter) load() error {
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

func (v *voter) answer(q *beginQuestion) (*beginAnswer, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.state == nil {
		return nil, errors.New("this node is or was a member of a cluster")
	}
	if v.knowsCluster() {
		return nil, errCluster
	}
	a := &beginAnswer{State: *v.state}
	next := *v.state
	switch {
	case q.Ballot == (paxos.Ballot{}):
		a.OK = !v.voted() // who is there may be named by a first topology: see join
	case q.Topology == nil:
		next, a.OK = v.state.Prepare(q.Ballot)
	default:
		if _, err := readTopology(q.Topology); err != nil {
			return nil, err
		}
		next, a.OK = v.state.Accept(q.Ballot, q.Topology)
	}
	if !a.OK {
		return a, nil
	}
	text, err := json.Marshal(next)
	if err == nil {
		err = v.file.Save(text)
	}
	if err != nil {
		return nil, fmt.Errorf("persist the promise for the first topology: %w", err)
	}
	v.state = &next
	return a, nil
}

// voted reports whether this node was asked how a cluster begins, and has been no member since:
// should it be one by now, it has nothing to lose.
func (v *voter) voted() bool {
	_, err := v.file.Load()
	return err == nil
}

func readTopology(text []byte) (*topology.Topology, error) {
	top := new(topology.Topology)
	if err := json.Unmarshal(text, top); err != nil {
		return nil, fmt.Errorf("read the first topology: %w", err)
	}
	return top, top.Seal()
}

func (m *Membership) vote(_ unkai.NodeID, q *beginQuestion) (*beginAnswer, error) {
	switch {
	case m.cfg.Expect == 0:
		return nil, errors.New("this node was started without --expect")
	case m.cfg.Expect != q.Expect:
		return nil, fmt.Errorf("this node has --expect %d, but another has %d; use the same value on all nodes", m.cfg.Expect, q.Expect)
	}
	a, err := m.voter.answer(q)
	if err != nil {
		return nil, err
	}
	a.Node = m.cfg.Self
	return a, nil
}

// begin has the nodes that are there begin a cluster when they are enough, and returns its first
// topology; else what is missing.
func (m *Membership) begin(ctx context.Context, places []place, listened time.Duration) (*topology.Topology, error) {
	self, expect := m.cfg.Self.ID, m.cfg.Expect
	var ids []unkai.NodeID
	var missing []string
	for _, p := range places {
		if p.err != nil {
			missing = append(missing, fmt.Sprintf("%s (%v)", p.name, p.err))
		}
		for _, id := range p.nodes {
			if !slices.Contains(ids, id) {
				ids = append(ids, id)
			}
		}
	}
	if !slices.Contains(ids, self) {
		return nil, fmt.Errorf("no --join address leads to this node, so it waits for the others to create the cluster; missing: %s", list(missing))
	}
	if len(ids) >= 2*expect {
		return nil, fmt.Errorf("--join leads to %d nodes, so two groups of %d could each create a cluster; use an --expect of %d or more on all nodes", len(ids), expect, len(ids)/2+1)
	}
	slices.Sort(ids)
	there, seen, errs := m.ask(ctx, ids, &beginQuestion{Expect: expect})
	missing = append(missing, errs...)
	switch {
	case len(there) < expect:
		return nil, fmt.Errorf("%d of the %d nodes that --expect requires are up; missing: %s", len(there), expect, list(missing))
	case listened < listenFor:
		return nil, errors.New("checking for an existing cluster")
	case there[0].Node.ID != self && m.cfg.Rand()%8 != 0: // else they would outbid each other all the time
		return nil, fmt.Errorf("waiting for node %v to create the cluster", there[0].Node.ID)
	}
	return m.decide(ctx, ids, there, seen)
}

// decide has the first topology decided, and returns it if this node is in it.
func (m *Membership) decide(ctx context.Context, ids []unkai.NodeID, there []*beginAnswer, seen paxos.Ballot) (*topology.Topology, error) {
	first, err := m.cfg.InitialTopology()
	if err != nil {
		return nil, err
	}
	var others []topology.Node
	for _, a := range there {
		if a.Node.ID != m.cfg.Self.ID {
			others = append(others, a.Node)
		}
	}
	if first, err = first.Bootstrap(others...); err != nil {
		return nil, err
	}
	value, err := json.Marshal(&first)
	if err != nil {
		return nil, err
	}
	p := paxos.NewProposer(m.cfg.Self.ID, 2*m.cfg.Expect-1, value, seen)
	for _, accept := range []bool{false, true} {
		q := &beginQuestion{Expect: m.cfg.Expect, Ballot: p.Ballot}
		if accept {
			q.Topology = p.Value()
			p.StartAccept()
		}
		votes, _, errs := m.ask(ctx, ids, q)
		for _, a := range votes {
			switch {
			case !a.OK:
				p.RecordReject(a.State.Promised)
			case accept:
				p.RecordAccept()
			default:
				p.RecordPromise(a.State)
			}
		}
		if !p.HasQuorum() {
			return nil, fmt.Errorf("%d nodes must agree to create the cluster, and have not yet: %s", m.cfg.Expect, list(errs))
		}
	}
	top, err := readTopology(p.Value())
	if err != nil {
		return nil, err
	}
	if _, ok := top.Node(m.cfg.Self.ID); !ok {
		return nil, errors.New("other nodes are creating the cluster")
	}
	m.cfg.Log.Info("created a new cluster", "nodes", len(top.Nodes), "cluster", fmt.Sprintf("%016x", top.ClusterID))
	return top, nil
}

// ask asks nodes for their votes, this one too, and returns the answers, the highest ballot of
// which they know, and why others gave none.
func (m *Membership) ask(ctx context.Context, ids []unkai.NodeID, q *beginQuestion) (there []*beginAnswer, seen paxos.Ballot, missing []string) {
	type answer struct {
		*beginAnswer
		err error
	}
	for i, a := range peer.FanOut(ctx, ids, beginTime, func(ctx context.Context, id unkai.NodeID) answer {
		a, err := bootstrapMethod.Call(ctx, m.cfg.RPC, id, q)
		return answer{a, err}
	}) {
		if a.err != nil {
			missing = append(missing, fmt.Sprintf("node %v at %s (%v)", ids[i], m.book.PeerAddr(ids[i]), a.err))
			continue
		}
		there = append(there, a.beginAnswer)
		if seen.Less(a.State.Promised) {
			seen = a.State.Promised
		}
	}
	return there, seen, missing
}

// list names the first few.
func list(all []string) string {
	const most = 3
	if len(all) == 0 {
		return "none"
	}
	if len(all) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(all[:most], ", "), len(all)-most)
	}
	return strings.Join(all, ", ")
}
