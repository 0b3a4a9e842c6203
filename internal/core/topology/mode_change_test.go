package topology

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"unkai/internal/core/kv"
	"unkai/internal/test/testenv"
)

// model simulates one key of a namespace that changes its mode, in a cluster whose members learn of
// topologies late.
type model struct {
	*rapid.T
	top            *Topology
	changesByEpoch map[kv.Epoch]int // Number of mode changes up to each epoch
	members        map[kv.NodeID]*member
	inFlight       []message
	lastID         kv.NodeID
	modeChanges    int
}

// member is a node's view of the topology and its copies of the key, as a replica and as a hint.
type member struct {
	top       *Topology
	key, hint keyCopy
	count     KeyCount
}

// keyCopy is a copy of the key that was written after modeChanges changes. The zero value means no
// copy.
type keyCopy struct {
	exists      bool
	modeChanges int
}

// message carries the key to a replica.
type message struct {
	to    kv.NodeID
	epoch kv.Epoch // The bucket's epoch
	key   keyCopy
	from  *member // The member that drops its hint on delivery, or nil
}

var modelKey = []byte("cart:1")

// A mode change commits only while no node holds a key of the namespace, and no key from the old
// mode appears later. This holds despite delayed, duplicated and lost messages, migrations and
// joins.
func TestNoKeyOutlivesModeChange(t *testing.T) {
	testenv.SkipIfShort(t)
	changed := 0
	testenv.SetRapidChecks(t, testenv.ByTier(200, 500))
	rapid.Check(t, func(t *rapid.T) {
		m := &model{T: t, changesByEpoch: map[kv.Epoch]int{}, members: map[kv.NodeID]*member{}, lastID: 1}
		top := New(1, 16, 2, 2, 2, Node{ID: 1, Weight: 1})
		m.applyIfOK(top, nil)
		for range 3 {
			m.joinNode()
		}
		if rapid.Bool().Draw(t, "writable") {
			m.applyIfOK(m.top.SetNamespace([]byte("cart:"), 1, 1, 1))
			for _, n := range m.members {
				n.top = m.top
			}
			m.modeChanges++
			m.applyIfOK(m.top.CommitModeChange(keyCounts(m.top, 0)))
		}
		m.applyIfOK(m.top.StartJob(Change{Kind: KindAttach, Nodes: []kv.NodeID{2, 3}}, nil, 1))
		for range rapid.IntRange(50, 400).Draw(t, "steps") {
			m.step()
		}
		changed += max(0, m.modeChanges-1)
	})
	if changed == 0 {
		t.Error("no mode change was ever committed")
	}
}

func (m *model) applyIfOK(next Topology, err error) bool {
	if err != nil {
		return false
	}
	if err := next.Seal(); err != nil {
		m.Fatal(err)
	}
	m.top, m.changesByEpoch[next.Epoch] = &next, m.modeChanges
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

func (m *model) joinNode() {
	m.lastID++
	m.applyIfOK(m.top.Join(Node{ID: m.lastID, Weight: 1}))
}

func (m *model) drawNode() kv.NodeID { return rapid.SampledFrom(m.top.Nodes).Draw(m.T, "node").ID }

func (m *model) step() {
	id := m.drawNode()
	n := m.members[id]
	route := n.top.Route(0)
	frozen := false
	if ns := n.top.Namespace(modelKey); ns != nil {
		frozen = ns.Change != nil
	}
	send := func(key keyCopy, from *member) {
		for _, to := range route.Members {
			m.inFlight = append(m.inFlight, message{to, route.Epoch, key, from})
		}
	}
	action := rapid.IntRange(0, 18).Draw(m.T, "what")
	if m.top.ChangingNamespace() != nil && rapid.IntRange(0, 2).Draw(m.T, "continue") > 0 { // Otherwise changes would rarely commit.
		if action = 8; n.top.ChangingNamespace() == nil {
			action = 6
		}
	}
	switch action {
	case 0: // a client writes
		if key := (keyCopy{true, m.changesByEpoch[n.top.Epoch]}); !frozen {
			if n.top.Mode(n.top.Namespace(modelKey)) == Eventual && !slices.Contains(route.Members, id) {
				n.hint = key
			}
			send(key, nil)
		}
	case 1: // a repair
		if n.key.exists && slices.Contains(route.Members, id) {
			send(n.key, nil)
		}
	case 2:
		if n.hint.exists && !frozen {
			send(n.hint, n)
		}
	case 3, 4, 5:
		m.deliverMessage()
	case 6, 7:
		n.top = m.top
	case 8, 9, 10, 11:
		if n.top.ChangingNamespace() != nil && n.count.Epoch != n.top.Epoch { // Count once per epoch.
			n.count = KeyCount{Node: id, Epoch: n.top.Epoch}
			if n.key.exists || n.hint.exists {
				n.count.Keys = 1
			}
		}
	case 12:
		m.startOrCancelModeChange()
	case 13:
		m.startJob(id)
	case 14, 15:
		m.advanceJob()
	case 16: // Delete the key and all messages in flight.
		if m.top.ChangingNamespace() == nil {
			for _, n := range m.members {
				n.key, n.hint = keyCopy{}, keyCopy{}
			}
			m.inFlight = nil
		}
	case 17:
		if len(m.top.Nodes) < 5 {
			m.joinNode()
		}
	case 18:
		if rapid.IntRange(0, 3).Draw(m.T, "lost") == 0 && m.applyIfOK(m.top.StartNewIncarnation(id)) {
			m.members[id] = &member{top: m.top}
		}
	}
	m.tryCommitModeChange()
}

// deliverMessage delivers a random message, and may keep it for a duplicate delivery.
func (m *model) deliverMessage() {
	if len(m.inFlight) == 0 {
		return
	}
	i := rapid.IntRange(0, len(m.inFlight)-1).Draw(m.T, "message")
	msg := m.inFlight[i]
	if rapid.Bool().Draw(m.T, "once") {
		m.inFlight = slices.Delete(m.inFlight, i, i+1)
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
	if current := m.changesByEpoch[n.top.Epoch]; msg.key.modeChanges != current {
		m.Fatalf("accepted a key written before mode change %d", current)
	}
	if n.key = msg.key; msg.from != nil {
		msg.from.hint = keyCopy{}
	}
}

func (m *model) startOrCancelModeChange() {
	if m.top.ChangingNamespace() != nil {
		if rapid.IntRange(0, 2).Draw(m.T, "cancel") == 0 {
			m.applyIfOK(m.top.CancelModeChange())
		}
		return
	}
	if rapid.IntRange(0, 3).Draw(m.T, "delete") > 0 { // Delete the key on replicas, but keep hints.
		for _, n := range m.members {
			n.key = keyCopy{}
		}
	}
	switch rapid.IntRange(0, 2).Draw(m.T, "mode") {
	case 0:
		m.applyIfOK(m.top.SetNamespace([]byte("cart:"), 1, 1, 1))
	case 1:
		m.applyIfOK(m.top.SetNamespace([]byte("cart:"), 2, 2, 1))
	default:
		m.applyIfOK(m.top.RemoveNamespace([]byte("cart:"), 1))
	}
}

func (m *model) tryCommitModeChange() {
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
		if n.key.exists || n.hint.exists {
			m.Fatalf("node %v holds key %+v and hint %+v when the mode changes", id, n.key, n.hint)
		}
	}
	m.modeChanges++
	m.applyIfOK(next, nil)
}

func (m *model) startJob(id kv.NodeID) {
	kinds := map[NodeState]ChangeKind{Recognised: KindAttach, Attached: KindDetach, Leaving: KindRebalance}
	n, _ := m.top.Node(id)
	c := Change{Kind: kinds[n.State], Nodes: []kv.NodeID{id}}
	if c.Kind == KindRebalance {
		c.Nodes = nil
	}
	m.applyIfOK(m.top.StartJob(c, nil, 1))
}

// advanceJob copies the key to the joining set or deletes old copies. A former replica keeps an
// always-writable key as a hint.
func (m *model) advanceJob() {
	if m.top.CountMigrating() == 0 {
		deleted := map[kv.Seat][]kv.Bucket{}
		for _, n := range m.top.Nodes {
			if deleted[n.Seat] = m.top.PendingDeletes(n.Seat); slices.Contains(deleted[n.Seat], 0) {
				o := m.members[n.ID]
				if o.top = m.top; o.key.exists && m.top.Mode(m.top.Namespace(modelKey)) == Eventual {
					o.hint = o.key
				}
				o.key = keyCopy{}
			}
		}
		m.applyIfOK(m.top.ConfirmDeletes(deleted), nil)
		if next, ok := m.top.AdvanceJob(nil, 2); ok {
			m.applyIfOK(next, nil)
		}
		return
	}
	if r := m.top.Route(0); r.Joining {
		var key keyCopy
		for _, id := range r.CurrentReplicas() {
			if n := m.members[id]; n != nil {
				if n.top = m.top; n.key.exists {
					key = n.key
				}
			}
		}
		for _, id := range r.Members {
			if n := m.members[id]; n != nil && key.exists {
				n.top, n.key = m.top, key
			}
		}
	}
	m.applyIfOK(m.top.AdvanceMigrations(allBuckets(16), allBuckets(16), 16, nil), nil)
}
