package topology

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"unkai"
	"unkai/internal/testenv"
)

// model is a cluster whose members hear of topologies late, and one key of a namespace whose
// regime changes now and then.
type model struct {
	*rapid.T
	top     *Topology
	under   map[unkai.Epoch]int // how often the regime had changed, by epoch
	members map[unkai.NodeID]*member
	flying  []message
	last    unkai.NodeID
	changed int
}

// member is what a node knows and holds: as a replica, and for others that were away.
type member struct {
	top       *Topology
	key, hint held
	count     KeyCount
}

// held is a key of the regime that was there after so many changes; the zero held is none.
type held struct {
	here  bool
	under int
}

// message brings the key to a replica.
type message struct {
	to    unkai.NodeID
	epoch unkai.Epoch // of the bucket
	key   held
	from  *member // which has it as a hint, and forgets it then; nil: nobody does
}

var modelKey = []byte("cart:1")

// A regime changes only while nobody holds a key of the namespace, and none of the one before
// turns up later: whatever is late, comes twice or is lost, and whoever moves or joins.
func TestNoKeyChangesItsRegime(t *testing.T) {
	changed := 0
	testenv.SetRapidChecks(t, testenv.ByTier(200, 500))
	rapid.Check(t, func(t *rapid.T) {
		m := &model{T: t, under: map[unkai.Epoch]int{}, members: map[unkai.NodeID]*member{}, last: 1}
		top := New(1, 16, 2, 2, 2, Node{ID: 1, Weight: 1})
		m.becomes(top.RaiseFeatureLevel(namespaceLevel))
		for range 3 {
			m.join()
		}
		if rapid.Bool().Draw(t, "writable") {
			m.becomes(m.top.SetNamespace([]byte("cart:"), 1, 1, 1))
			for _, n := range m.members {
				n.top = m.top
			}
			m.changed++
			m.becomes(m.top.CommitModeChange(counted(m.top, 0)))
		}
		m.becomes(m.top.StartJob(Change{Kind: KindAttach, Nodes: []unkai.NodeID{2, 3}}, nil, 1))
		for range rapid.IntRange(50, 400).Draw(t, "steps") {
			m.step()
		}
		changed += max(0, m.changed-1)
	})
	if changed == 0 {
		t.Error("no regime has ever changed")
	}
}

func (m *model) becomes(next Topology, err error) bool {
	if err != nil {
		return false
	}
	if err := next.Seal(); err != nil {
		m.Fatal(err)
	}
	m.top, m.under[next.Epoch] = &next, m.changed
	for _, n := range next.Nodes {
		if m.members[n.ID] == nil {
			m.members[n.ID] = &member{top: m.top}
		}
	}
	for id := range m.members {
		if _, ok := next.Node(id); !ok {
			delete(m.members, id)
		}
	}
	return true
}

func (m *model) join() {
	m.last++
	m.becomes(m.top.Join(Node{ID: m.last, Weight: 1}))
}

func (m *model) node() unkai.NodeID { return rapid.SampledFrom(m.top.Nodes).Draw(m.T, "node").ID }

func (m *model) step() {
	id := m.node()
	n := m.members[id]
	route := n.top.Route(0)
	frozen := false
	if ns := n.top.Namespace(modelKey); ns != nil {
		frozen = ns.Change != nil
	}
	send := func(key held, from *member) {
		for _, to := range route.Members {
			m.flying = append(m.flying, message{to, route.Epoch, key, from})
		}
	}
	what := rapid.IntRange(0, 18).Draw(m.T, "what")
	if m.top.ChangingNamespace() != nil && rapid.IntRange(0, 2).Draw(m.T, "go on") > 0 { // or it would seldom be done
		if what = 8; n.top.ChangingNamespace() == nil {
			what = 6
		}
	}
	switch what {
	case 0: // a client writes
		if key := (held{true, m.under[n.top.Epoch]}); !frozen {
			if n.top.Mode(n.top.Namespace(modelKey)) == Eventual && !slices.Contains(route.Members, id) {
				n.hint = key
			}
			send(key, nil)
		}
	case 1: // a repair
		if n.key.here && slices.Contains(route.Members, id) {
			send(n.key, nil)
		}
	case 2:
		if n.hint.here && !frozen {
			send(n.hint, n)
		}
	case 3, 4, 5:
		m.deliver()
	case 6, 7:
		n.top = m.top
	case 8, 9, 10, 11:
		if n.top.ChangingNamespace() != nil && n.count.Epoch != n.top.Epoch { // it is asked once
			n.count = KeyCount{Node: id, Epoch: n.top.Epoch}
			if n.key.here || n.hint.here {
				n.count.Keys = 1
			}
		}
	case 12:
		m.change()
	case 13:
		m.move(id)
	case 14, 15:
		m.proceed()
	case 16: // the key is deleted, and nothing is on its way
		if m.top.ChangingNamespace() == nil {
			for _, n := range m.members {
				n.key, n.hint = held{}, held{}
			}
			m.flying = nil
		}
	case 17:
		if len(m.top.Nodes) < 5 {
			m.join()
		}
	case 18:
		if rapid.IntRange(0, 3).Draw(m.T, "lost") == 0 && m.becomes(m.top.StartNewIncarnation(id)) {
			m.members[id] = &member{top: m.top}
		}
	}
	m.switchRegime()
}

// deliver brings a message, perhaps not for the last time.
func (m *model) deliver() {
	if len(m.flying) == 0 {
		return
	}
	i := rapid.IntRange(0, len(m.flying)-1).Draw(m.T, "message")
	msg := m.flying[i]
	if rapid.Bool().Draw(m.T, "once") {
		m.flying = slices.Delete(m.flying, i, i+1)
	}
	n := m.members[msg.to]
	if n == nil {
		return
	}
	if msg.epoch > n.top.Route(0).Epoch {
		n.top = m.top
	}
	route := n.top.Route(0)
	if msg.epoch != route.Epoch || !slices.Contains(route.Members, msg.to) {
		return
	}
	if now := m.under[n.top.Epoch]; msg.key.under != now {
		m.Fatalf("a key from before change %d of the regime is taken after it", now)
	}
	if n.key = msg.key; msg.from != nil {
		msg.from.hint = held{}
	}
}

// change begins to change the regime, or no longer wants to.
func (m *model) change() {
	if m.top.ChangingNamespace() != nil {
		if rapid.IntRange(0, 2).Draw(m.T, "cancel") == 0 {
			m.becomes(m.top.CancelModeChange())
		}
		return
	}
	if rapid.IntRange(0, 3).Draw(m.T, "delete") > 0 { // where it is seen
		for _, n := range m.members {
			n.key = held{}
		}
	}
	switch rapid.IntRange(0, 2).Draw(m.T, "regime") {
	case 0:
		m.becomes(m.top.SetNamespace([]byte("cart:"), 1, 1, 1))
	case 1:
		m.becomes(m.top.SetNamespace([]byte("cart:"), 2, 2, 1))
	default:
		m.becomes(m.top.RemoveNamespace([]byte("cart:"), 1))
	}
}

func (m *model) switchRegime() {
	var counts []KeyCount
	for _, n := range m.top.Nodes {
		if c := m.members[n.ID].count; c.Epoch > 0 {
			counts = append(counts, c)
		}
	}
	next, err := m.top.CommitModeChange(counts)
	if err != nil {
		return
	}
	for id, n := range m.members {
		if n.key.here || n.hint.here {
			m.Fatalf("node %v holds %+v and keeps %+v when the regime changes", id, n.key, n.hint)
		}
	}
	m.changed++
	m.becomes(next, nil)
}

// move begins a job.
func (m *model) move(id unkai.NodeID) {
	kinds := map[NodeState]ChangeKind{Recognised: KindAttach, Attached: KindDetach, Leaving: KindRebalance}
	n, _ := m.top.Node(id)
	c := Change{Kind: kinds[n.State], Nodes: []unkai.NodeID{id}}
	if c.Kind == KindRebalance {
		c.Nodes = nil
	}
	m.becomes(m.top.StartJob(c, nil, 1))
}

// proceed brings the bucket forward: what its replicas hold is copied, or what was left
// elsewhere deleted. A replica that leaves it keeps what is always writable as a hint.
func (m *model) proceed() {
	if m.top.CountMigrating() == 0 {
		forgot := map[unkai.Seat][]unkai.Bucket{}
		for _, n := range m.top.Nodes {
			if forgot[n.Seat] = m.top.PendingDeletes(n.Seat); slices.Contains(forgot[n.Seat], 0) {
				o := m.members[n.ID]
				if o.top = m.top; o.key.here && m.top.Mode(m.top.Namespace(modelKey)) == Eventual {
					o.hint = o.key
				}
				o.key = held{}
			}
		}
		m.becomes(m.top.ConfirmDeletes(forgot), nil)
		if next, ok := m.top.AdvanceJob(nil, 2); ok {
			m.becomes(next, nil)
		}
		return
	}
	if r := m.top.Route(0); r.Joining {
		var key held
		for _, id := range r.CurrentReplicas() {
			if n := m.members[id]; n != nil {
				if n.top = m.top; n.key.here {
					key = n.key
				}
			}
		}
		for _, id := range r.Members {
			if n := m.members[id]; n != nil && key.here {
				n.top, n.key = m.top, key
			}
		}
	}
	m.becomes(m.top.AdvanceMigrations(all(16), all(16), 16, nil), nil)
}
