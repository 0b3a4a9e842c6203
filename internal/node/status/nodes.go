package status

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/node/membership"
	"unkai/internal/node/steward"
	"unkai/internal/peer"
)

// Self is this node as it tells others.
type Self struct {
	ID           unkai.NodeID
	Listen, HTTP string // "off": nowhere
	Store, Sync  string
	// Phase is why the node does not serve, as it starts or stops; else "".
	Phase func() string
	// Parts are nil until all are open.
	Parts func() *Parts
}

// serving are the parts of a node that neither starts nor stops; else nil.
func (s *Self) serving() *Parts {
	if s.Phase() != "" {
		return nil
	}
	return s.Parts()
}

// Nodes are the members of the cluster, this node too. They can be asked how they are.
type Nodes struct {
	*membership.Membership
	self Self
}

// NewNodes answers the questions that the others ask of this node. It is used before the
// network starts.
func NewNodes(m *membership.Membership, self Self) *Nodes {
	n := &Nodes{m, self}
	m.Answer("load", func(unkai.NodeID, json.RawMessage) (any, error) { return n.report(), nil })
	m.Answer("pace", func(unkai.NodeID, json.RawMessage) (any, error) { return n.pace(), nil })
	m.Answer("settled", n.onSettled)
	m.Answer("stats", n.onStats)
	m.Answer("hot", n.onHot)
	m.Answer("slow", n.onSlow)
	m.Answer("hour", n.onHour)
	return n
}

// askLimit is how long other nodes are waited for.
const askLimit = time.Second

// report is how a node is: the answer to "load".
type report struct {
	topology.Load
	State  string `json:"state"` // why it does not serve, or not as it should; else ""
	Items  int64  `json:"items"`
	Epoch  uint32 `json:"epoch"`
	Listen string `json:"listen"`
	HTTP   string `json:"http"`
	Keeps  bool   `json:"keeps,omitempty"` // see keeps
}

// report is how this node is.
func (n *Nodes) report() *report {
	r := &report{State: n.self.Phase(), Listen: n.self.Listen, HTTP: n.self.HTTP}
	r.Store, r.Sync = n.self.Store, n.self.Sync
	if top := n.Topology(); top != nil {
		r.Epoch = uint32(n.Epoch())
		for _, m := range top.Nodes {
			if !n.Reachable(m.ID) {
				r.Away = append(r.Away, m.ID)
			}
		}
	}
	p := n.self.serving()
	if p == nil {
		r.Keeps = n.Topology() != nil && n.Topology().HasRegimes() // what it has is not known yet
		return r
	}
	r.Keeps = n.keeps(n.Topology(), p)
	s := p.Engine.Stats()
	r.Items, r.Bytes, r.Used, r.Limit, r.Full, r.Clients = s.Items, s.Bytes, s.Used, s.Limit, s.Full, p.connections()
	switch {
	case n.Quarantined():
		r.State = membership.ErrQuarantined.Error()
	case s.Full:
		r.State = "FULL: rejects writes that need more space"
	default:
		r.State = n.Problem()
	}
	return r
}

// ask asks a node how it is.
func (n *Nodes) ask(ctx context.Context, id unkai.NodeID) (*report, error) {
	if id == n.self.ID {
		return n.report(), nil
	}
	r := &report{}
	return r, n.Ask(ctx, id, "load", r, r)
}

// Loads asks all nodes how they are, and answers in the order of the topology.
func (n *Nodes) Loads(ctx context.Context, top *topology.Topology) []topology.Load {
	return peer.Each(ctx, top.IDs(), askLimit, func(ctx context.Context, id unkai.NodeID) topology.Load {
		r, err := n.ask(ctx, id)
		if err != nil {
			return topology.Load{Node: id}
		}
		r.Node, r.Alive = id, true
		return r.Load
	})
}

// Stays reports whether a drained node has changes that its replicas do not, or clients, or has
// not come to an epoch. late: it is not waited for any more without need.
func (n *Nodes) Stays(ctx context.Context, id unkai.NodeID, e unkai.Epoch, late bool) bool {
	r, err := n.ask(ctx, id)
	if err != nil {
		r = nil // it will be asked again, unless it is dead
	}
	return r.stays(e, late, n.Topology().HasRegimes())
}

// stays is Stays of a node that has answered, or of nil. Where there may be always writable keys,
// one that has not come to the epoch does not know yet that it has to hand its changes over.
func (r *report) stays(e unkai.Epoch, late, regimes bool) bool {
	if r == nil || r.Epoch < uint32(e) {
		return !late || regimes
	}
	return r.Keeps || !late && r.Clients > 0
}

// keeps reports whether there is something here that other nodes are to have first: hints, or
// always writable keys of buckets that are held elsewhere by now.
func (n *Nodes) keeps(top *topology.Topology, p *Parts) bool {
	self, ok := top.Node(n.self.ID)
	if !ok || !top.HasRegimes() {
		return false
	}
	return p.Always.Keeps() || len(p.Mover.Forgot()) < len(top.PendingDeletes(self.Seat))
}

// Settled asks a node that has come to an epoch which buckets it has copied and forgotten;
// nil from one that has not come there, or is at another by now.
func (n *Nodes) Settled(ctx context.Context, id unkai.NodeID, e unkai.Epoch) *steward.Settled {
	if id == n.self.ID {
		return n.self.Parts().settled(e)
	}
	s := &steward.Settled{}
	if err := n.Ask(ctx, id, "settled", &steward.Settled{Epoch: e}, s); err != nil || s.Epoch != e {
		return nil
	}
	return s
}

func (p *Parts) settled(e unkai.Epoch) *steward.Settled {
	s := &steward.Settled{Epoch: e, Forgot: p.Mover.Forgot(), Clients: p.Pacer.HasClients()}
	s.Buckets, s.Bytes = p.Mover.Transferred()
	return s
}

func (n *Nodes) onSettled(_ unkai.NodeID, question json.RawMessage) (any, error) {
	var q steward.Settled
	if err := json.Unmarshal(question, &q); err != nil {
		return nil, fmt.Errorf("invalid request: %w", err)
	}
	top, parts := n.Topology(), n.self.Parts()
	if top == nil || parts == nil || top.Epoch < q.Epoch {
		return nil, fmt.Errorf("this node has not reached epoch %d yet", q.Epoch)
	}
	return parts.settled(top.Epoch), nil
}
