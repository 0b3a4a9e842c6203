package gossip

import (
	"container/heap"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"testing"

	"unkai"
	"unkai/internal/testenv"
)

// model is a cluster in virtual time, whose network loses messages, and whose members may be slow.
type model struct {
	t       testing.TB
	rng     *rand.Rand
	now     int64
	queue   events
	count   uint64
	ring    Ring
	nodes   []*process
	at      map[unkai.NodeID]*process
	loss    int // of a hundred messages
	apart   func(a, b *process) bool
	trace   uint64
	sent    int
	bytes   int
	longest int
}

// process is one run of a member.
type process struct {
	g      *Gossip
	id     unkai.NodeID
	number int
	zone   int
	run    uint64
	slow   int64 // all that it does takes so many times longer
	woken  int64 // when it will be, at last
	down   bool
	paused bool
	late   []func() // what has come while it was paused
}

type event struct {
	at  int64
	seq uint64
	do  func()
}

type events []event

func (q events) Len() int { return len(q) }
func (q events) Less(i, j int) bool {
	return q[i].at < q[j].at || q[i].at == q[j].at && q[i].seq < q[j].seq
}
func (q events) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q *events) Push(x any)   { *q = append(*q, x.(event)) }
func (q *events) Pop() any {
	old := *q
	e := old[len(old)-1]
	old[len(old)-1] = event{}
	*q = old[:len(old)-1]
	return e
}

// build is a cluster whose members know each other already, unless it begins cold.
func build(t testing.TB, seed uint64, n, zones int, cold bool) *model {
	t.Helper()
	m := &model{t: t, rng: rand.New(rand.NewPCG(seed, 18)), now: 1000, at: map[unkai.NodeID]*process{}}
	var members []Member
	for i := range n {
		p := &process{id: unkai.NodeID(m.rng.Uint64() | 1), number: i, zone: i % zones, slow: 1}
		m.nodes, m.at[p.id] = append(m.nodes, p), p
		members = append(members, Member{p.id, fmt.Sprint("zone", p.zone)})
	}
	m.ring = NewRing(members)
	for _, p := range m.nodes {
		m.start(p)
	}
	if !cold {
		for _, p := range m.nodes {
			for _, o := range m.nodes {
				if o != p {
					p.g.learn(o.g.self.Entry, m.now)
					p.g.members[o.id].met = true
				}
			}
			p.g.compared = atFirst
			for _, known := range p.g.news {
				known.queued = false
			}
			p.g.news = nil
		}
	}
	return m
}

func (m *model) after(d int64, do func()) {
	m.count++
	heap.Push(&m.queue, event{m.now + d, m.count, do})
}

// start begins a run.
func (m *model) start(p *process) {
	p.run++
	p.down, p.paused, p.late = false, false, nil
	rng := rand.New(rand.NewPCG(m.rng.Uint64(), 0))
	p.g = New(Config{Self: p.id, BootID: p.run<<32 | uint64(p.number), InitialVersion: uint64(m.now), Rand: rng.Uint64})
	p.g.SetMembers(m.now, m.ring, 1)
	p.g.SetStatus(Status{Epoch: 1, Serving: true})
	m.wake(p, m.now+m.rng.Int64N(beatEvery))
}

// wake has a process do what is due at a moment, or a bit later.
func (m *model) wake(p *process, at int64) {
	p.woken = at
	run := p.run
	m.after(at-m.now+m.rng.Int64N(20*p.slow), func() {
		m.does(p, func() {
			if p.run != run || p.woken != at {
				return
			}
			for _, q := range p.g.Step(m.now) {
				m.ask(p, q)
			}
			m.wake(p, p.g.NextStepAt(m.now))
		})
	})
}

// does has a process do something, when it is able to.
func (m *model) does(p *process, do func()) {
	switch {
	case p.down:
	case p.paused:
		p.late = append(p.late, do)
	default:
		do()
		if next := p.g.NextStepAt(m.now); next < p.woken {
			m.wake(p, next)
		}
	}
}

func (m *model) reaches(a, b *process) bool { return m.apart == nil || !m.apart(a, b) }

// travels has a message arrive, unless it is lost.
func (m *model) travels(from, to *process, body []byte, arrives func()) {
	m.sent++
	m.bytes += len(body)
	m.longest = max(m.longest, len(body))
	h := fnv.New64a()
	_, _ = h.Write(body)
	m.trace = mix(m.trace ^ mix(uint64(m.now)<<32|uint64(from.number)<<16|uint64(to.number)) ^ h.Sum64())
	if m.rng.IntN(100) >= m.loss {
		m.after(1+m.rng.Int64N(10*max(from.slow, to.slow)), func() {
			if m.reaches(from, to) {
				m.does(to, arrives)
			}
		})
	}
}

// ask sends a question, and brings back what becomes of it.
func (m *model) ask(p *process, q Message) {
	o, run := m.at[q.To], p.run
	failed := func(d int64, lost bool) {
		m.after(d, func() {
			if p.run == run {
				m.does(p, func() { p.g.HandleFailure(m.now, q.To, lost) })
			}
		})
	}
	if o.down {
		failed(1, true) // its system says so
		return
	}
	if !m.reaches(p, o) || o.paused {
		failed(500, true) // the connection is given up for its silence
	}
	m.travels(p, o, q.Body, func() {
		answer, err := o.g.HandleRequest(m.now, p.id, q.Body)
		if err != nil {
			m.t.Fatal(err)
		}
		m.travels(o, p, answer, func() {
			if p.run != run {
				return
			}
			if err := p.g.HandleResponse(m.now, o.id, answer); err != nil {
				m.t.Fatal(err)
			}
		})
	})
}

// pass lets time pass, until something is true if that is asked for, and gives how long it took.
func (m *model) pass(most int64, until func() bool) int64 {
	from := m.now
	look := from
	for len(m.queue) > 0 && m.queue[0].at <= from+most {
		e := heap.Pop(&m.queue).(event)
		m.now = e.at
		e.do()
		if until != nil && m.now >= look {
			if until() {
				return m.now - from
			}
			look = m.now + 100
		}
	}
	m.now = from + most
	return most
}

// judged reports whether all that live take exactly these for dead.
func (m *model) judged(by func(*process) bool, dead func(*process) bool) bool {
	for _, p := range m.nodes {
		if p.down || p.paused || !by(p) {
			continue
		}
		for _, o := range m.nodes {
			if known := p.g.members[o.id]; o != p && (known.Version == 0 || (known.State == Dead) != dead(o)) {
				return false
			}
		}
	}
	return true
}

func all(*process) bool    { return true }
func none(*process) bool   { return false }
func down(p *process) bool { return p.down }
func (p *process) pause()  { p.paused = true }
func (m *model) resume(p *process) {
	late := p.late
	p.paused, p.late = false, nil
	for _, do := range late {
		m.after(1, func() { m.does(p, do) })
	}
}

// never watches that nobody is taken for dead who is there.
func (m *model) never(dead func(*process) bool) func() bool {
	return func() bool {
		for _, p := range m.nodes {
			if p.down || p.paused {
				continue
			}
			for _, e := range p.g.DrainChanges() {
				if o := m.at[e.ID]; e.State == Dead && !dead(o) {
					m.t.Errorf("at %d ms node %d takes node %d for dead", m.now, p.number, o.number)
					return true
				}
			}
		}
		return false
	}
}

func TestAllKnowOfTheKilled(t *testing.T) {
	m := build(t, 1, 256, 3, false)
	m.pass(3000, m.never(none))
	for _, p := range m.nodes[:16] {
		p.down = true
	}
	took := m.pass(5000, func() bool { return m.judged(all, down) })
	t.Logf("16 of 256 killed: all know after %d ms", took)
	if took >= 5000 {
		t.Error("not all know of it")
	}
	// Who was started again is back at once, whatever was said of the run before.
	for _, p := range m.nodes[:16] {
		m.start(p)
	}
	took = m.pass(5000, func() bool { return m.judged(all, none) })
	t.Logf("started again: all know after %d ms", took)
	if took >= 5000 {
		t.Error("not all know that they are back")
	}
}

func TestAllKnowOfThePaused(t *testing.T) {
	m := build(t, 2, 64, 1, false)
	m.pass(2000, nil)
	for _, p := range m.nodes[:4] {
		p.pause()
	}
	took := m.pass(10_000, func() bool { return m.judged(all, func(p *process) bool { return p.paused }) })
	t.Logf("4 of 64 paused: all know after %d ms", took)
	if took >= 10_000 {
		t.Error("not all know of it")
	}
	// Who has stood still for long accuses nobody of having been silent meanwhile.
	m.pass(60_000, nil)
	for _, p := range m.nodes[:4] {
		m.resume(p)
	}
	m.pass(500, m.never(func(p *process) bool { return p.number < 4 }))
	if took = m.pass(10_000, func() bool { return m.judged(all, none) }); took >= 10_000 {
		t.Error("not all know that they are back")
	}
	t.Logf("they go on: all know after %d ms", took)
}

func TestAThousand(t *testing.T) {
	if !testenv.IsFull() {
		t.Skip("full tier only: set UNKAI_FULL=1")
	}
	m := build(t, 3, 1000, 3, false)
	m.pass(200, m.never(none))
	dead := m.nodes[500]
	dead.down = true
	took := m.pass(8000, func() bool { return m.judged(all, down) })
	t.Logf("1 of 1000 killed: all know after %d ms, %d messages, the longest has %d bytes", took, m.sent, m.longest)
	if took >= 8000 || m.longest > maxNews {
		t.Error("it took too long, or too much")
	}
	m.start(dead)
	took = m.pass(8000, func() bool { return m.judged(all, none) })
	t.Logf("started again: all know after %d ms", took)
	if took >= 8000 {
		t.Error("not all know that it is back")
	}
}

// While nothing happens each member asks four others a second, however many there are.
func TestSilenceIsCheap(t *testing.T) {
	for _, n := range []int{20, testenv.ByTier(200, 1000)} {
		m := build(t, 4, n, 2, false)
		m.pass(2000, nil)
		m.sent, m.bytes = 0, 0
		m.pass(5000, m.never(none))
		messages, bytes := float64(m.sent)/5/float64(n), float64(m.bytes)/5/float64(n)
		t.Logf("%d members: each sends %.1f messages and %.0f bytes a second", n, messages, bytes)
		if messages > 2*watches+1 || bytes > 500 {
			t.Error("that is too much")
		}
	}
}

// Late is not dead.
func TestNoFalseDeath(t *testing.T) {
	m := build(t, 5, 100, 3, false)
	m.loss = 5
	for _, p := range m.nodes[:10] {
		p.slow = 10
	}
	m.pass(40_000, m.never(none))
}

// A zone is cut off, and comes back: nobody is started again.
func TestAZoneIsLostAndBack(t *testing.T) {
	sizes := [][2]int{{60, 2}, {60, 3}, {256, 2}, {256, 3}}
	for _, n := range testenv.ByTier(sizes[:2], sizes) {
		members, zones := n[0], n[1]
		m := build(t, 6, members, zones, false)
		m.pass(2000, nil)
		cut := func(p *process) bool { return p.zone == 0 }
		m.apart = func(a, b *process) bool { return cut(a) != cut(b) }
		others := func(p *process) bool { return !cut(p) }
		took := m.pass(15_000, func() bool { return m.judged(others, cut) })
		t.Logf("%d members: one of %d zones is lost: the others know after %d ms", members, zones, took)
		if took >= 15_000 {
			t.Errorf("the others do not know that one of %d zones is lost", zones)
		}
		m.pass(30_000, nil)
		m.apart = nil
		took = m.pass(30_000, func() bool { return m.judged(all, none) })
		t.Logf("it is back: all know after %d ms", took)
		if took >= 30_000 {
			t.Errorf("not all know that one of %d zones is back", zones)
		}
	}
}

// All start at once, and know nobody.
func TestAllStartAtOnce(t *testing.T) {
	m := build(t, 7, 128, 3, true)
	took := m.pass(20_000, func() bool { return m.judged(all, none) })
	t.Logf("128 that start know each other after %d ms", took)
	if took >= 20_000 {
		t.Error("they do not know each other")
	}
}

func TestASeedHasTheSameHistory(t *testing.T) {
	run := func(seed uint64) uint64 {
		m := build(t, seed, 50, 3, true)
		m.loss = 5
		m.pass(3000, nil)
		m.nodes[7].down = true
		m.pass(5000, nil)
		return m.trace
	}
	if a, b, c := run(8), run(8), run(9); a != b || a == c {
		t.Errorf("%x, %x, and of another seed %x", a, b, c)
	}
}

// Who is cut off from its watchers alone hears of that from others, and denies it in time.
func TestWatchersAloneLoseANode(t *testing.T) {
	for seed := range testenv.ByTier[uint64](2, 10) {
		m := build(t, seed, 100, 3, false)
		lost, watchers := m.nodes[5], map[*process]bool{}
		m.pass(2000, nil)
		for _, p := range m.nodes {
			if slices.Contains(p.g.watched, p.g.members[lost.id]) {
				watchers[p] = true
			}
		}
		m.apart = func(a, b *process) bool { return a == lost && watchers[b] || b == lost && watchers[a] }
		m.pass(12_000, m.never(none))
	}
}
