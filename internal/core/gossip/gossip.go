// Package gossip is how members of a large cluster know who is there, at a cost that does not grow
// with their number: each watches a few others, and only news travels. It is a step function: time,
// in milliseconds, and chance are given to it. See docs/decisions/failure-detection.md.
package gossip

import (
	"maps"
	"slices"

	"unkai"
)

const (
	// watches is how many others each member watches, and mostWatches how many when of some
	// nothing is known yet.
	watches     = 4
	mostWatches = 8

	beatEvery = 1000 // a neighbour is asked whether it is there
	lookAgain = 250  // so is one to which there is no connection
	// What is evidence against a neighbour: nothing was heard for three beats, or there has been no
	// connection for so long.
	silentFor = 3 * beatEvery
	lostFor   = 1000
	denyFor   = 1000 // a suspect has to say that it is there

	// A member that comes late itself, or misses nearly all of its neighbours, or has never met the one
	// that it misses, is the more patient by this factor.
	mostPatience = 8
	lateBy       = 500

	// friends is how many others each member tells of news, beside those that it watches. They stay
	// the same ones, so that few connections are needed.
	friends = 6

	// They hear of what was said against somebody at once, and all else once a second. Each piece is
	// told twice.
	tellSoon  = 100
	tellEvery = 1000
	tellTimes = 2
	maxNews   = 16_000 // bytes

	// differFor is how long tables may differ, while nothing is news, until they are compared.
	differFor = 5000
	// atFirst is how many others are asked for all that they know as soon as that differs: the first
	// may have been started just now, too.
	atFirst   = 3
	mostEarly = 256
	// probeEvery is how often one of the dead is asked: two halves of a cluster that were apart
	// hold each other for dead.
	probeEvery = 2000
)

// Message is to be sent as a question. Its answer belongs to Answered, and if there is none that
// belongs to Failed.
type Message struct {
	To   unkai.NodeID
	Body []byte
}

// Config says who a member is.
type Config struct {
	Self   unkai.NodeID
	BootID uint64 // of its process
	// InitialVersion is the version that it begins with: higher than before if that is possible, as time is.
	InitialVersion uint64
	Rand           func() uint64
}

// Gossip is one member's part. It is for one goroutine at a time.
type Gossip struct {
	cfg     Config
	epoch   unkai.Epoch
	self    *member
	ring    []*member // from the one after this
	members map[unkai.NodeID]*member
	sum     uint64 // over all entries
	news    []*member
	early   map[unkai.NodeID]Entry // of nodes that are members in a newer topology, it seems
	changed []*member              // since Changes was called last
	ahead   unkai.NodeID

	compared int // how often it has asked another one for all that it knows

	watched  []*member
	told     []*member // those that are watched, and friends
	stale    bool      // they have to be chosen anew
	due      int64     // when it wanted to be woken up
	beat     int64     // when neighbours are asked next
	tell     int64     // when news is told next
	last     int64     // when it was told
	probe    int64     // when one of the dead is asked next
	patience int64
}

// member is another one, or this one.
type member struct {
	Entry
	hash    uint64 // of its id
	queued  bool   // it is among the news
	changed bool   // it is among the Changes
	left    int    // how often it is to be told yet
	since   int64  // that it is a suspect

	heard  int64 // when there was a sign of life last, or it was watched first
	lost   int64 // since when there has been no connection; 0: there is one
	asked  int64
	met    bool  // this run of it was heard by this member itself
	differ int64 // since when its table differs; 0: it does not
}

// New is a member that knows nobody yet.
func New(cfg Config) *Gossip {
	g := &Gossip{cfg: cfg, patience: 1, members: map[unkai.NodeID]*member{}, early: map[unkai.NodeID]Entry{}}
	g.self = &member{Entry: Entry{ID: cfg.Self, BootID: cfg.BootID, Version: max(cfg.InitialVersion, 1)}}
	g.members[cfg.Self] = g.self
	g.sum = g.self.sum()
	return g
}

// SetMembers says who the members are, by the topology of an epoch.
func (g *Gossip) SetMembers(now int64, ring Ring, epoch unkai.Epoch) {
	g.epoch, g.stale = epoch, true
	members := make(map[unkai.NodeID]*member, len(ring)+1)
	members[g.cfg.Self] = g.self
	all, at := make([]*member, 0, len(ring)), 0
	for _, n := range ring {
		m := g.members[n.ID]
		if m == nil {
			m = &member{Entry: Entry{ID: n.ID}, hash: mix(uint64(n.ID))}
		}
		members[n.ID] = m
		if m == g.self {
			at = len(all)
			continue
		}
		all = append(all, m)
	}
	g.ring, g.members = append(slices.Clone(all[at:]), all[:at]...), members
	g.news = slices.DeleteFunc(g.news, func(m *member) bool { return members[m.ID] != m })
	g.changed = slices.DeleteFunc(g.changed, func(m *member) bool { return members[m.ID] != m })
	g.sum = 0
	for _, m := range members {
		g.sum ^= m.sum()
	}
	for _, id := range slices.Sorted(maps.Keys(g.early)) {
		g.learn(g.early[id], now)
	}
	clear(g.early)
}

// SetStatus notes what this member says of itself, which is news if it is another word than before.
func (g *Gossip) SetStatus(w Status) {
	if w.isNews(g.self.Status) {
		g.say(w, g.self.Version+1)
	}
}

// say is this member's next word, at a higher version.
func (g *Gossip) say(w Status, version uint64) {
	g.put(g.self, Entry{ID: g.cfg.Self, BootID: g.cfg.BootID, Version: version, Status: w}, 0)
}

// put notes a new entry, which is news.
func (g *Gossip) put(m *member, e Entry, now int64) {
	before := m.Entry
	g.sum ^= m.sum() ^ e.sum()
	m.Entry = e
	if m != g.self && !m.changed {
		m.changed, g.changed = true, append(g.changed, m)
	}
	g.stale = g.stale || before.Version == 0 || (before.State == Dead) != (e.State == Dead)
	if e.State == Suspect {
		m.since = now
	}
	if e.Version != before.Version { // it has said so itself, so it is there
		m.heard, m.lost = now, 0
		// Who was accused wrongly may be out of this member's reach alone.
		m.met = m.met && e.BootID == before.BootID && before.State == Alive
	}
	if !m.queued {
		m.queued, g.news = true, append(g.news, m)
	}
	m.left = tellTimes
	if e.State != Alive || before.State != Alive {
		g.hurry()
	}
}

// hurry has news told soon.
func (g *Gossip) hurry() { g.tell = min(g.tell, g.last+tellSoon) }

// learn notes what was heard of a member, unless that is old.
func (g *Gossip) learn(e Entry, now int64) {
	m := g.members[e.ID]
	if m == nil { // it is none here, or not yet
		if known, ok := g.early[e.ID]; ok || len(g.early) < mostEarly {
			g.early[e.ID] = known.merged(e)
		}
		return
	}
	if m == g.self {
		if e.Version < maxVersion && (e.Version > m.Version || e.Version == m.Version && (e.BootID != m.BootID || e.State != Alive)) {
			g.say(m.Status, e.Version+1) // it is not dead, or not any more
			g.hurry()
		}
		return
	}
	if next := m.merged(e); next != m.Entry {
		g.put(m, next, now)
	}
}

// HasChanges reports whether there are Changes.
func (g *Gossip) HasChanges() bool { return len(g.changed) > 0 }

// DrainChanges are those of the others of whom something new is known since this was asked last.
func (g *Gossip) DrainChanges() (out []Entry) {
	for _, m := range g.changed {
		m.changed = false
		out = append(out, m.Entry)
	}
	g.changed = nil
	return out
}

// Targets are those with whom this member talks again and again.
func (g *Gossip) Targets() []unkai.NodeID {
	out := make([]unkai.NodeID, len(g.told))
	for i, m := range g.told {
		out[i] = m.ID
	}
	return out
}

// Entries are what is known of all others.
func (g *Gossip) Entries() []Entry {
	out := make([]Entry, 0, len(g.ring))
	for _, m := range g.ring {
		if m.Version > 0 {
			out = append(out, m.Entry)
		}
	}
	return out
}

// PopNewerPeer is a member that has told of a newer topology since this was asked last; 0: nobody has.
func (g *Gossip) PopNewerPeer() unkai.NodeID {
	id := g.ahead
	g.ahead = 0
	return id
}

// HandleRequest takes a question of another node, and gives the answer.
func (g *Gossip) HandleRequest(now int64, from unkai.NodeID, question []byte) ([]byte, error) {
	q, err := decode(from, question)
	if err != nil {
		return nil, err
	}
	m := g.take(now, from, &q)
	a := message{epoch: g.epoch, sum: g.sum, entries: []Entry{g.self.Entry}}
	if m == nil {
		return a.encode(), nil
	}
	told := make(map[unkai.NodeID]bool, len(q.entries))
	for _, e := range q.entries {
		told[e.ID] = true
		if known := g.members[e.ID]; known != nil && known != g.self && known.Entry != e {
			a.entries = append(a.entries, known.Entry)
		}
	}
	if q.whole {
		for _, known := range g.ring {
			if known.Version > 0 && !told[known.ID] {
				a.entries = append(a.entries, known.Entry)
			}
		}
	}
	return a.encode(), nil
}

// HandleResponse takes an answer to one of its messages.
func (g *Gossip) HandleResponse(now int64, from unkai.NodeID, answer []byte) error {
	a, err := decode(from, answer)
	if err == nil {
		g.take(now, from, &a)
	}
	return err
}

// HandleFailure says that a message had no answer: because there is no connection, or else because none
// came in time, of which silence tells.
func (g *Gossip) HandleFailure(now int64, to unkai.NodeID, lost bool) {
	if m := g.members[to]; m != nil && lost && m.lost == 0 {
		m.lost = now
	}
}

// HandleRejection says that another node is there that does not take part, as it is starting or stopping.
func (g *Gossip) HandleRejection(now int64, from unkai.NodeID) {
	if m := g.members[from]; m != nil {
		m.heard, m.lost = now, 0
	}
}

// take learns from a message. It gives who has sent it; nil: that is no member.
func (g *Gossip) take(now int64, from unkai.NodeID, t *message) *member {
	m := g.members[from]
	if m == nil || m == g.self {
		return nil
	}
	for _, e := range t.entries {
		g.learn(e, now)
	}
	m.heard, m.lost, m.met = now, 0, m.BootID == t.entries[0].BootID
	if t.epoch > g.epoch {
		g.ahead = from
	}
	switch {
	case t.sum == g.sum || t.whole:
		m.differ = 0
	case m.differ == 0:
		m.differ = now
	}
	return m
}
