package gossip

import (
	"container/heap"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
	"unkai/internal/test/testenv"
)

// model simulates a cluster in virtual time, with message loss and slow members.
type model struct {
	t              testing.TB
	rng            *rand.Rand
	now            int64
	queue          events
	count          uint64
	ring           Ring
	nodes          []*process
	byID           map[kv.NodeID]*process
	lossPercent    int
	isPartitioned  func(a, b *process) bool
	trace          uint64
	sent           int
	bytes          int
	maxMessageSize int
}

// process is a simulated member.
type process struct {
	g        *Gossip
	id       kv.NodeID
	number   int
	zone     int
	boots    uint64
	slowdown int64 // multiplies all its delays
	wakeAt   int64 // time of its next step
	down     bool
	paused   bool
	deferred []func() // events that arrived while it was paused
}

type event struct {
	at  int64
	seq uint64
	do  func()
}

type events []event

func (req events) Len() int { return len(req) }
func (req events) Less(i, j int) bool {
	return req[i].at < req[j].at || req[i].at == req[j].at && req[i].seq < req[j].seq
}
func (req events) Swap(i, j int) { req[i], req[j] = req[j], req[i] }
func (req *events) Push(x any)   { *req = append(*req, x.(event)) }
func (req *events) Pop() any {
	old := *req
	e := old[len(old)-1]
	old[len(old)-1] = event{}
	*req = old[:len(old)-1]
	return e
}

// newModel returns a cluster of n members. They already know each other unless cold is set.
func newModel(t testing.TB, seed uint64, n, zones int, cold bool) *model {
	t.Helper()
	m := &model{t: t, rng: rand.New(rand.NewPCG(seed, 18)), now: 1000, byID: map[kv.NodeID]*process{}}
	var members []Member
	for i := range n {
		p := &process{id: kv.NodeID(m.rng.Uint64() | 1), number: i, zone: i % zones, slowdown: 1}
		m.nodes, m.byID[p.id] = append(m.nodes, p), p
		members = append(members, Member{p.id, fmt.Sprint("zone", p.zone)})
	}
	m.ring = NewRing(members)
	for _, p := range m.nodes {
		m.startProcess(p)
	}
	if !cold {
		for _, p := range m.nodes {
			for _, o := range m.nodes {
				if o != p {
					p.g.mergeEntry(o.g.self.Entry, m.now)
					p.g.members[o.id].hadContact = true
				}
			}
			p.g.fullSyncs = eagerFullSyncs
			for _, known := range p.g.updates {
				known.queued = false
			}
			p.g.updates = nil
		}
	}
	return m
}

func (m *model) scheduleEvent(d int64, do func()) {
	m.count++
	heap.Push(&m.queue, event{m.now + d, m.count, do})
}

func (m *model) startProcess(p *process) {
	p.boots++
	p.down, p.paused, p.deferred = false, false, nil
	rng := rand.New(rand.NewPCG(m.rng.Uint64(), 0))
	p.g = New(Config{Self: p.id, BootID: p.boots<<32 | uint64(p.number), InitialVersion: uint64(m.now), Rand: rng.Uint64})
	p.g.SetMembers(m.now, m.ring, 1)
	p.g.SetStatus(Status{Epoch: 1, Serving: true})
	m.scheduleStep(p, m.now+m.rng.Int64N(pingInterval))
}

// scheduleStep makes p step at the given time plus a random delay.
func (m *model) scheduleStep(p *process, at int64) {
	p.wakeAt = at
	boots := p.boots
	m.scheduleEvent(at-m.now+m.rng.Int64N(20*p.slowdown), func() {
		m.runOn(p, func() {
			if p.boots != boots || p.wakeAt != at {
				return
			}
			for _, req := range p.g.Step(m.now) {
				m.sendRequest(p, req)
			}
			m.scheduleStep(p, p.g.NextStepAt(m.now))
		})
	})
}

// runOn runs do on p. It drops the call if p is down and defers it if p is paused.
func (m *model) runOn(p *process, do func()) {
	switch {
	case p.down:
	case p.paused:
		p.deferred = append(p.deferred, do)
	default:
		do()
		if next := p.g.NextStepAt(m.now); next < p.wakeAt {
			m.scheduleStep(p, next)
		}
	}
}

func (m *model) canReach(a, b *process) bool { return m.isPartitioned == nil || !m.isPartitioned(a, b) }

// transmit calls onArrival after a network delay, unless the message is lost.
func (m *model) transmit(from, to *process, body []byte, onArrival func()) {
	m.sent++
	m.bytes += len(body)
	m.maxMessageSize = max(m.maxMessageSize, len(body))
	h := fnv.New64a()
	_, _ = h.Write(body)
	m.trace = wire.Mix64(m.trace ^ wire.Mix64(uint64(m.now)<<32|uint64(from.number)<<16|uint64(to.number)) ^ h.Sum64())
	if m.rng.IntN(100) >= m.lossPercent {
		m.scheduleEvent(1+m.rng.Int64N(10*max(from.slowdown, to.slowdown)), func() {
			if m.canReach(from, to) {
				m.runOn(to, onArrival)
			}
		})
	}
}

// sendRequest sends req and reports the response or failure to p.
func (m *model) sendRequest(p *process, req Message) {
	o, boots := m.byID[req.To], p.boots
	failed := func(d int64, lost bool) {
		m.scheduleEvent(d, func() {
			if p.boots == boots {
				m.runOn(p, func() { p.g.HandleFailure(m.now, req.To, lost) })
			}
		})
	}
	if o.down {
		failed(1, true) // connection refused
		return
	}
	if !m.canReach(p, o) || o.paused {
		failed(500, true) // the connection times out
	}
	m.transmit(p, o, req.Body, func() {
		resp, err := o.g.HandleRequest(m.now, p.id, req.Body)
		if err != nil {
			m.t.Fatal(err)
		}
		m.transmit(o, p, resp, func() {
			if p.boots != boots {
				return
			}
			if err := p.g.HandleResponse(m.now, o.id, resp); err != nil {
				m.t.Fatal(err)
			}
		})
	})
}

// runFor advances time by limit, or until the optional condition holds. It returns the elapsed
// time.
func (m *model) runFor(limit int64, until func() bool) int64 {
	from := m.now
	nextCheck := from
	for len(m.queue) > 0 && m.queue[0].at <= from+limit {
		e := heap.Pop(&m.queue).(event)
		m.now = e.at
		e.do()
		if until != nil && m.now >= nextCheck {
			if until() {
				return m.now - from
			}
			nextCheck = m.now + 100
		}
	}
	m.now = from + limit
	return limit
}

// haveConverged reports whether every running process selected by the first predicate considers
// exactly those selected by the second dead.
func (m *model) haveConverged(by func(*process) bool, dead func(*process) bool) bool {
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

func everyProcess(*process) bool { return true }
func noProcess(*process) bool    { return false }
func isDown(p *process) bool     { return p.down }
func (p *process) pause()        { p.paused = true }
func (m *model) resume(p *process) {
	late := p.deferred
	p.paused, p.deferred = false, nil
	for _, do := range late {
		m.scheduleEvent(1, func() { m.runOn(p, do) })
	}
}

// failOnFalseDeath returns a condition that fails the test if a live member is declared dead.
func (m *model) failOnFalseDeath(dead func(*process) bool) func() bool {
	return func() bool {
		for _, p := range m.nodes {
			if p.down || p.paused {
				continue
			}
			for _, e := range p.g.DrainChanges() {
				if o := m.byID[e.ID]; e.State == Dead && !dead(o) {
					m.t.Errorf("at %d ms node %d declared live node %d dead", m.now, p.number, o.number)
					return true
				}
			}
		}
		return false
	}
}

func TestKilledMembersAreDetected(t *testing.T) {
	testenv.SkipIfShort(t)
	m := newModel(t, 1, 256, 3, false)
	m.runFor(3000, m.failOnFalseDeath(noProcess))
	for _, p := range m.nodes[:16] {
		p.down = true
	}
	elapsed := m.runFor(5000, func() bool { return m.haveConverged(everyProcess, isDown) })
	t.Logf("16 of 256 killed: converged after %d ms", elapsed)
	if elapsed >= 5000 {
		t.Error("not all members detected the failures")
	}
	// A restarted member is alive immediately, although its previous process was declared dead.
	for _, p := range m.nodes[:16] {
		m.startProcess(p)
	}
	elapsed = m.runFor(5000, func() bool { return m.haveConverged(everyProcess, noProcess) })
	t.Logf("restarted: converged after %d ms", elapsed)
	if elapsed >= 5000 {
		t.Error("not all members detected the restarts")
	}
}

func TestPausedMembersAreDetected(t *testing.T) {
	m := newModel(t, 2, 64, 1, false)
	m.runFor(2000, nil)
	for _, p := range m.nodes[:4] {
		p.pause()
	}
	elapsed := m.runFor(10_000, func() bool { return m.haveConverged(everyProcess, func(p *process) bool { return p.paused }) })
	t.Logf("4 of 64 paused: converged after %d ms", elapsed)
	if elapsed >= 10_000 {
		t.Error("not all members detected the pauses")
	}
	// A member that resumes must not accuse others of silence during its own pause.
	m.runFor(60_000, nil)
	for _, p := range m.nodes[:4] {
		m.resume(p)
	}
	m.runFor(500, m.failOnFalseDeath(func(p *process) bool { return p.number < 4 }))
	if elapsed = m.runFor(10_000, func() bool { return m.haveConverged(everyProcess, noProcess) }); elapsed >= 10_000 {
		t.Error("not all members detected the recovery")
	}
	t.Logf("resumed: converged after %d ms", elapsed)
}

func TestFailureAmongThousandMembers(t *testing.T) {
	if !testenv.IsFull() {
		t.Skip("full tier only: set UNKAI_FULL=1")
	}
	m := newModel(t, 3, 1000, 3, false)
	m.runFor(200, m.failOnFalseDeath(noProcess))
	dead := m.nodes[500]
	dead.down = true
	elapsed := m.runFor(8000, func() bool { return m.haveConverged(everyProcess, isDown) })
	t.Logf("1 of 1000 killed: converged after %d ms and %d messages of up to %d bytes", elapsed, m.sent, m.maxMessageSize)
	if elapsed >= 8000 || m.maxMessageSize > maxBroadcastSize {
		t.Error("detection was too slow, or a message too large")
	}
	m.startProcess(dead)
	elapsed = m.runFor(8000, func() bool { return m.haveConverged(everyProcess, noProcess) })
	t.Logf("restarted: converged after %d ms", elapsed)
	if elapsed >= 8000 {
		t.Error("not all members detected the restart")
	}
}

// An idle member pings four others per second, regardless of the cluster size.
func TestIdleTrafficIsConstant(t *testing.T) {
	for _, n := range []int{20, testenv.ByTier(200, 1000)} {
		m := newModel(t, 4, n, 2, false)
		m.runFor(2000, nil)
		m.sent, m.bytes = 0, 0
		m.runFor(5000, m.failOnFalseDeath(noProcess))
		messages, bytes := float64(m.sent)/5/float64(n), float64(m.bytes)/5/float64(n)
		t.Logf("%d members: each sends %.1f messages and %.0f bytes a second", n, messages, bytes)
		if messages > 2*numMonitored+1 || bytes > 500 {
			t.Error("too much idle traffic")
		}
	}
}

func TestSlowMembersAreNotDeclaredDead(t *testing.T) {
	m := newModel(t, 5, 100, 3, false)
	m.lossPercent = 5
	for _, p := range m.nodes[:10] {
		p.slowdown = 10
	}
	m.runFor(40_000, m.failOnFalseDeath(noProcess))
}

// The cluster recovers from the partition without any restart.
func TestZonePartitionHeals(t *testing.T) {
	sizes := [][2]int{{60, 2}, {60, 3}, {256, 2}, {256, 3}}
	for _, n := range testenv.ByTier(sizes[:2], sizes) {
		members, zones := n[0], n[1]
		m := newModel(t, 6, members, zones, false)
		m.runFor(2000, nil)
		isIsolated := func(p *process) bool { return p.zone == 0 }
		m.isPartitioned = func(a, b *process) bool { return isIsolated(a) != isIsolated(b) }
		others := func(p *process) bool { return !isIsolated(p) }
		elapsed := m.runFor(15_000, func() bool { return m.haveConverged(others, isIsolated) })
		t.Logf("%d members: one of %d zones is lost: the others know after %d ms", members, zones, elapsed)
		if elapsed >= 15_000 {
			t.Errorf("the others do not know that one of %d zones is lost", zones)
		}
		m.runFor(30_000, nil)
		m.isPartitioned = nil
		elapsed = m.runFor(30_000, func() bool { return m.haveConverged(everyProcess, noProcess) })
		t.Logf("healed: converged after %d ms", elapsed)
		if elapsed >= 30_000 {
			t.Errorf("not all know that one of %d zones is back", zones)
		}
	}
}

func TestColdStartConverges(t *testing.T) {
	m := newModel(t, 7, 128, 3, true)
	elapsed := m.runFor(20_000, func() bool { return m.haveConverged(everyProcess, noProcess) })
	t.Logf("128 that start know each other after %d ms", elapsed)
	if elapsed >= 20_000 {
		t.Error("the members did not converge")
	}
}

func TestModelIsDeterministic(t *testing.T) {
	boots := func(seed uint64) uint64 {
		m := newModel(t, seed, 50, 3, true)
		m.lossPercent = 5
		m.runFor(3000, nil)
		m.nodes[7].down = true
		m.runFor(5000, nil)
		return m.trace
	}
	if a, b, c := boots(8), boots(8), boots(9); a != b || a == c {
		t.Errorf("%x, %x, and of another seed %x", a, b, c)
	}
}

// A member that is partitioned only from its monitors learns of the accusation from others and
// refutes it in time.
func TestMemberRefutesUnreachableMonitors(t *testing.T) {
	for seed := range testenv.ByTier[uint64](2, 10) {
		m := newModel(t, seed, 100, 3, false)
		lost, watchers := m.nodes[5], map[*process]bool{}
		m.runFor(2000, nil)
		for _, p := range m.nodes {
			if slices.Contains(p.g.monitored, p.g.members[lost.id]) {
				watchers[p] = true
			}
		}
		m.isPartitioned = func(a, b *process) bool { return a == lost && watchers[b] || b == lost && watchers[a] }
		m.runFor(12_000, m.failOnFalseDeath(noProcess))
	}
}
