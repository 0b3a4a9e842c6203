package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/datadir"
	"unkai/internal/peer"
	"unkai/internal/peer/rpc"
	"unkai/internal/wait"
)

const joinMethod rpc.Method[joinQuestion, *joinQuestion] = "join"

// maxJoins limits the join requests that wait for a topology change. It exceeds the number of
// nodes in a large cluster, because all of them may restart together.
const maxJoins = 1024

// joinQuestion asks for a node to become a member, or a new incarnation of one. The
// answer holds the topology in which the node is, or why it never will be.
type joinQuestion struct {
	Node   topology.Node `json:"node"`
	Rejoin bool          `json:"reborn,omitempty"`
	// LostIncarnation is the incarnation that has lost what it held, if the node knows that.
	LostIncarnation unkai.Incarnation `json:"lost,omitempty"`
	// BootID is of the process that asks; 0: it is of an earlier release, which does not say.
	BootID       uint64             `json:"run,omitempty"`
	Topology     *topology.Topology `json:"topology,omitempty"`
	RejectReason string             `json:"never,omitempty"`
}

const (
	// retryEvery is how long a node waits before it asks again to be let in.
	retryEvery = 500 * time.Millisecond
	// ChangeTimeout is how long a node tries to have a change of the topology decided.
	ChangeTimeout = 10 * time.Second
	// forEach member a node that asks to be let in waits for others that may come with it: what a new
	// topology costs grows with their number.
	forEach      = 4 * time.Millisecond
	maxGathering = time.Second
	// maxWeight bounds what a node that joins may ask for.
	maxWeight = topology.MaxWeight
)

// join asks the nodes that were named to let this one in, again or as a new one, until one
// has. With --expect nodes that find no cluster begin one.
func (m *Membership) join(ctx context.Context, again bool) (*topology.Topology, error) {
	m.cfg.OnPhase("joining")
	if m.cfg.Expect > 0 {
		if err := m.voter.open(); err != nil {
			return nil, err
		}
	}
	began := time.Now()
	for try := 0; ; try++ {
		places := m.seek(ctx)
		var errs []error
		for _, id := range m.inOrder(places) {
			top, err := m.joinAt(ctx, id, again)
			if err == nil {
				return top, nil
			}
			errs = append(errs, fmt.Errorf("%s: %w", m.whereWas(places, id), err))
			if errors.Is(err, topology.ErrRemoved) {
				return nil, fmt.Errorf("join: %w", errors.Join(errs...))
			}
		}
		switch {
		case m.cfg.Expect == 0:
			errs = append(errs, absent(places, m.cfg.Self.ID)...)
		case m.voter.refused():
			m.cfg.OnPhase("joining: " + errCluster.Error())
		default:
			top, err := m.begin(ctx, places, time.Since(began))
			if top != nil {
				return top, nil
			}
			m.cfg.OnPhase("joining: " + err.Error())
			errs = []error{err} // that the others are no members either is of no interest
		}
		err := fmt.Errorf("join: %w", errors.Join(errs...))
		if try%20 == 0 {
			m.cfg.Log.Warn("cannot join the cluster yet; retrying", "err", err,
				"hint", "check that --join lists the --peer addresses of running nodes, and that all nodes use the same peer key or CA")
		}
		select {
		case <-ctx.Done():
			return nil, errors.Join(ctx.Err(), err)
		case <-time.After(retryEvery):
		}
	}
}

func (m *Membership) joinAt(ctx context.Context, id unkai.NodeID, again bool) (*topology.Topology, error) {
	ctx, cancel := context.WithTimeout(ctx, ChangeTimeout)
	defer cancel()
	h, err := m.exchange(ctx, id, m.heartbeat())
	if err != nil && !errors.Is(err, rpc.ErrEmptyResponse) {
		return nil, err
	}
	if h != nil {
		err := m.heard(id, h)
		if again && errors.Is(err, datadir.ErrStaleCopy) { // its clock was ahead; it rejoins in any case
			err = m.book.AnnounceSelf(m.cfg.Address(), m.cfg.Clock.System())
		}
		if err != nil {
			return nil, err
		}
	}
	top, err := m.askToJoin(ctx, id, joinQuestion{Rejoin: again})
	if err != nil {
		if h != nil && h.Epoch > 0 {
			m.voter.refuse()
		}
		return nil, err
	}
	if err := top.Seal(); err != nil {
		return nil, err
	}
	if _, ok := top.Node(m.cfg.Self.ID); !ok {
		return nil, errors.New("the returned topology does not include this node")
	}
	return top, nil
}

// askToJoin asks a node to have this one become a member, or a new incarnation of one.
func (m *Membership) askToJoin(ctx context.Context, id unkai.NodeID, q joinQuestion) (*topology.Topology, error) {
	q.Node, q.BootID = m.cfg.Self, m.network.BootID(m.cfg.Self.ID)
	a, err := joinMethod.CallRemote(ctx, m.cfg.RPC, id, q)
	switch {
	case err != nil:
		return nil, err
	case a.RejectReason != "":
		return nil, fmt.Errorf("node %v: %w", m.cfg.Self.ID, topology.ErrRemoved)
	case a.Topology == nil:
		return nil, fmt.Errorf("node %v returned no topology", id)
	}
	return a.Topology, nil
}

func (m *Membership) onJoin(from unkai.NodeID, q joinQuestion) (*joinQuestion, error) {
	if q.Node.ID != from {
		return nil, fmt.Errorf("node %v sent a join request for another node", from)
	}
	top, err := m.admit(&q)
	a := &joinQuestion{Node: q.Node, Topology: top}
	switch {
	case errors.Is(err, topology.ErrRemoved):
		a.RejectReason = err.Error()
	case err != nil:
		return nil, err
	}
	return a, nil
}

// errNothing: the topology is as it should be.
var errNothing = errors.New("nothing to change")

// admit has a node become a member.
func (m *Membership) admit(q *joinQuestion) (*topology.Topology, error) {
	node := q.Node
	if node.ID == 0 || node.Weight < 1 || node.Weight > maxWeight {
		return nil, fmt.Errorf("a joining node needs an ID and a weight from 1 to %d", maxWeight)
	}
	if err := topology.CheckZone(node.Zone); err != nil {
		return nil, fmt.Errorf("joining node: %w", err)
	}
	known := m.Topology()
	if known == nil {
		return nil, fmt.Errorf("the contacted node is not a member yet")
	}
	// Not for longer than the node that asks waits for an answer: its question may have waited, too.
	ctx, cancel := context.WithTimeout(context.Background(), peer.DefaultCallTimeout-peer.MaxQueueWait)
	defer cancel()
	if n, ok := known.Node(node.ID); ok && q.Rejoin {
		// Who cannot say what it has lost may be let in by another meanwhile, and serve.
		return m.bear(ctx, node.ID, cmp.Or(q.LostIncarnation, n.Incarnation), q.BootID)
	}
	defer m.joining.add(node)()
	if err := m.gather(ctx); err != nil {
		return nil, err
	}
	top, err := m.ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
		if _, ok := t.Node(node.ID); ok && q.Rejoin {
			return topology.Topology{}, errors.New("the node's membership has just changed; try again")
		}
		if n, ok := t.Node(node.ID); ok && n.Weight == node.Weight && n.Zone == node.Zone {
			return topology.Topology{}, errNothing // it came with another, or its first answer was lost
		}
		return t.Join(node, m.joining.strangers(t, node.ID)...)
	})
	if errors.Is(err, errNothing) {
		return m.Topology(), nil
	}
	return top, err
}

// gather waits in a large cluster for others who may want the same.
func (m *Membership) gather(ctx context.Context) error {
	if n := len(m.Topology().Nodes); n > fewNodes && wait.Sleep(ctx, min(time.Duration(n)*forEach, maxGathering)) != nil {
		return ctx.Err()
	}
	return nil
}

// joining are the nodes that ask to be let in at this moment. Who has a topology decided for one
// takes the others along, so that many which start together take a few changes and not one each.
type joining struct {
	mu    sync.Mutex
	nodes []topology.Node
}

// add has a node wait until the function that it returns is called.
func (j *joining) add(n topology.Node) (remove func()) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.nodes = append(j.nodes, n)
	return func() {
		j.mu.Lock()
		defer j.mu.Unlock()
		i := slices.IndexFunc(j.nodes, func(m topology.Node) bool { return m.ID == n.ID })
		j.nodes = slices.Delete(j.nodes, i, i+1)
	}
}

// strangers are those who wait and are no members, but for one.
func (j *joining) strangers(t *topology.Topology, but unkai.NodeID) (out []topology.Node) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, n := range j.nodes {
		if _, member := t.Node(n.ID); !member && n.ID != but {
			out = append(out, n)
		}
	}
	return out
}
