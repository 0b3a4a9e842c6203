package status

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"unkai"
	"unkai/internal/cluster/controller"
	"unkai/internal/cluster/membership"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// LocalNode is this node as it tells others.
type LocalNode struct {
	ID           unkai.NodeID
	Listen, HTTP string // "off": nowhere
	Store, Sync  string
	// Phase is why the node does not serve, as it starts or stops; else "".
	Phase func() string
	// Components are nil until all are open.
	Components func() *Components
}

// serving are the parts of a node that neither starts nor stops; else nil.
func (s *LocalNode) serving() *Components {
	if s.Phase() != "" {
		return nil
	}
	return s.Components()
}

// Members are the members of the cluster, this node too. They can be asked how they are.
type Members struct {
	*membership.Membership
	self LocalNode
}

// NewMembers answers the questions that the others ask of this node. It is used before the
// network starts.
func NewMembers(m *membership.Membership, self LocalNode) *Members {
	n := &Members{m, self}
	m.Handle("load", func(unkai.NodeID, json.RawMessage) (any, error) { return n.report(), nil })
	m.Handle("pace", func(unkai.NodeID, json.RawMessage) (any, error) { return n.pace(), nil })
	m.Handle("settled", n.onSettled)
	m.Handle("stats", n.onStats)
	m.Handle("hot", n.onHot)
	m.Handle("slow", n.onSlow)
	m.Handle("hour", n.onHour)
	return n
}

// askLimit is how long other nodes are waited for.
const askLimit = time.Second

// report is how a node is: the answer to "load".
type report struct {
	topology.NodeLoad
	State          string `json:"state"` // why it does not serve, or not as it should; else ""
	Items          int64  `json:"items"`
	Epoch          uint32 `json:"epoch"`
	Listen         string `json:"listen"`
	HTTP           string `json:"http"`
	HandoffPending bool   `json:"keeps,omitempty"` // see keeps
}

// report is how this node is.
func (n *Members) report() *report {
	r := &report{State: n.self.Phase(), Listen: n.self.Listen, HTTP: n.self.HTTP}
	r.Store, r.Sync = n.self.Store, n.self.Sync
	if top := n.Topology(); top != nil {
		r.Epoch = uint32(n.Epoch())
		for _, m := range top.Nodes {
			if !n.IsReachable(m.ID) {
				r.Unreachable = append(r.Unreachable, m.ID)
			}
		}
	}
	p := n.self.serving()
	if p == nil {
		r.HandoffPending = n.Topology() != nil && n.Topology().HasNamespaces() // what it has is not known yet
		return r
	}
	r.HandoffPending = n.keeps(n.Topology(), p)
	s := p.Engine.Stats()
	r.Items, r.Bytes, r.Used, r.Limit, r.Full, r.Clients = s.Items, s.Bytes, s.UsedBytes, s.LimitBytes, s.Full, p.connections()
	switch {
	case n.IsQuarantined():
		r.State = membership.ErrQuarantined.Error()
	case s.Full:
		r.State = "FULL: rejects writes that need more space"
	default:
		r.State = n.Problem()
	}
	return r
}

// ask asks a node how it is.
func (n *Members) ask(ctx context.Context, id unkai.NodeID) (*report, error) {
	if id == n.self.ID {
		return n.report(), nil
	}
	r := &report{}
	return r, n.Call(ctx, id, "load", r, r)
}

// FetchLoads asks all nodes how they are, and answers in the order of the topology.
func (n *Members) FetchLoads(ctx context.Context, top *topology.Topology) []topology.NodeLoad {
	return peer.FanOut(ctx, top.NodeIDs(), askLimit, func(ctx context.Context, id unkai.NodeID) topology.NodeLoad {
		r, err := n.ask(ctx, id)
		if err != nil {
			return topology.NodeLoad{Node: id}
		}
		r.Node, r.Alive = id, true
		return r.NodeLoad
	})
}

// IsStillDraining reports whether a drained node has changes that its replicas do not, or clients, or has
// not come to an epoch. late: it is not waited for any more without need.
func (n *Members) IsStillDraining(ctx context.Context, id unkai.NodeID, e unkai.Epoch, late bool) bool {
	r, err := n.ask(ctx, id)
	if err != nil {
		r = nil // it will be asked again, unless it is dead
	}
	return r.stays(e, late, n.Topology().HasNamespaces())
}

// stays is Stays of a node that has answered, or of nil. Where there may be always writable keys,
// one that has not come to the epoch does not know yet that it has to hand its changes over.
func (r *report) stays(e unkai.Epoch, late, regimes bool) bool {
	if r == nil || r.Epoch < uint32(e) {
		return !late || regimes
	}
	return r.HandoffPending || !late && r.Clients > 0
}

// keeps reports whether there is something here that other nodes are to have first: hints, or
// always writable keys of buckets that are held elsewhere by now.
func (n *Members) keeps(top *topology.Topology, p *Components) bool {
	self, ok := top.Node(n.self.ID)
	if !ok || !top.HasNamespaces() {
		return false
	}
	return p.Eventual.HasHints() || len(p.Migrator.DroppedBuckets()) < len(top.PendingDeletes(self.Seat))
}

// FetchTransferProgress asks a node that has come to an epoch which buckets it has copied and forgotten;
// nil from one that has not come there, or is at another by now.
func (n *Members) FetchTransferProgress(ctx context.Context, id unkai.NodeID, e unkai.Epoch) *controller.TransferProgress {
	if id == n.self.ID {
		return n.self.Components().settled(e)
	}
	s := &controller.TransferProgress{}
	if err := n.Call(ctx, id, "settled", &controller.TransferProgress{Epoch: e}, s); err != nil || s.Epoch != e {
		return nil
	}
	return s
}

func (p *Components) settled(e unkai.Epoch) *controller.TransferProgress {
	s := &controller.TransferProgress{Epoch: e, Dropped: p.Migrator.DroppedBuckets(), HasClients: p.Throttle.HasClients()}
	s.Copied, s.Bytes = p.Migrator.TransferredBuckets()
	return s
}

func (n *Members) onSettled(_ unkai.NodeID, question json.RawMessage) (any, error) {
	var q controller.TransferProgress
	if err := json.Unmarshal(question, &q); err != nil {
		return nil, fmt.Errorf("invalid request: %w", err)
	}
	top, parts := n.Topology(), n.self.Components()
	if top == nil || parts == nil || top.Epoch < q.Epoch {
		return nil, fmt.Errorf("this node has not reached epoch %d yet", q.Epoch)
	}
	return parts.settled(top.Epoch), nil
}
