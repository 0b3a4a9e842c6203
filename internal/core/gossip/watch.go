package gossip

import "slices"

// Step does what is due, and gives what is to be sent. Next says when to call it again.
func (g *Gossip) Step(now int64) []Message {
	if g.due > 0 && now-g.due > lateBy { // it has not seen that time pass
		g.patience = mostPatience
		for _, m := range g.members {
			m.heard, m.lost, m.since = now, 0, now
		}
	}
	if g.stale {
		g.choose(now)
	}
	var out []Message
	if now >= g.beat {
		if g.beat > 0 && now-g.beat <= lateBy {
			g.patience = max(1, g.patience/2)
		}
		g.beat = now + beatEvery
		for _, m := range g.watched {
			out = append(out, g.ask(m, now))
		}
	}
	for _, m := range g.watched {
		if m.lost > 0 && now-m.asked >= lookAgain {
			out = append(out, g.ask(m, now))
		}
	}
	out = g.judge(now, out)
	out = g.spread(now, out)
	if now >= g.probe {
		g.probe = now + probeEvery
		if m := g.pick(func(m *member) bool { return m.State == Dead }); m != nil {
			out = append(out, g.ask(m, now))
		}
	}
	g.due = g.NextStepAt(now)
	return out
}

// NextStepAt is when Step has something to do.
func (g *Gossip) NextStepAt(now int64) int64 {
	next := g.beat
	if len(g.news) > 0 {
		next = min(next, max(g.tell, now))
	}
	for _, m := range g.watched {
		if m.lost > 0 {
			next = min(next, m.asked+lookAgain)
		}
	}
	return max(next, now+1)
}

// choose finds the neighbours: the next ones that live, or are not known to.
func (g *Gossip) choose(now int64) {
	before := g.watched
	g.watched, g.stale = nil, false
	for living, i := 0, 0; i < len(g.ring) && living < watches && len(g.watched) < mostWatches; i++ {
		m := g.ring[i]
		if m.State == Dead {
			continue
		}
		if m.Version > 0 {
			living++
		}
		if !slices.Contains(before, m) {
			m.heard, m.lost, m.differ = now, 0, 0
		}
		g.watched = append(g.watched, m)
	}
	g.befriend()
}

// befriend finds whom to tell of news. By their hashes they are others for each member, and stay the
// same when somebody joins elsewhere.
func (g *Gossip) befriend() {
	g.told = slices.Clone(g.watched)
	for i := range uint64(friends) {
		from := mix(uint64(g.cfg.Self) + i)
		var next *member
		for _, m := range g.ring {
			if m.State != Dead && (next == nil || m.hash-from < next.hash-from) {
				next = m
			}
		}
		if next != nil && !slices.Contains(g.told, next) {
			g.told = append(g.told, next)
		}
	}
}

// ask asks a member whether it is there, and tells it what is held of it if that is not so. Where
// the tables have differed for long all that is known goes along.
func (g *Gossip) ask(m *member, now int64) Message {
	m.asked = now
	q := message{epoch: g.epoch, sum: g.sum, entries: []Entry{g.self.Entry}}
	if m.lost == 0 && m.differ > 0 && (g.compared < atFirst || len(g.news) == 0 && now-m.differ >= differFor) {
		q.whole, m.differ = true, 0
		g.compared++
		for _, o := range g.ring {
			if o.Version > 0 && len(q.entries) < mostEntries {
				q.entries = append(q.entries, o.Entry)
			}
		}
	} else if m.State != Alive {
		q.entries = append(q.entries, m.Entry)
	}
	return Message{m.ID, q.encode()}
}

// judge accuses neighbours that are missing, and gives up suspects that have not denied it.
func (g *Gossip) judge(now int64, out []Message) []Message {
	known, missing := 0, 0
	for _, m := range g.watched {
		if m.Version > 0 {
			known++
			if m.missing(now, 1) {
				missing++
			}
		}
	}
	patience := g.patience
	if 4*missing > 3*known { // it is rather this one that is cut off
		patience = mostPatience
	}
	for _, m := range g.watched {
		p := patience
		if !m.met {
			p = mostPatience
		}
		if m.Version == 0 || m.State >= Suspect || m.State == Accused && m.Accuser == g.cfg.Self || !m.missing(now, p) {
			continue
		}
		e := m.Entry
		e.State, e.Accuser = Accused, g.cfg.Self
		g.learn(e, now)
		out = append(out, g.ask(m, now)) // it hears of it first
	}
	for _, m := range slices.Clone(g.news) {
		if m.State == Suspect && now-m.since >= denyFor*patience {
			e := m.Entry
			e.State = Dead
			g.learn(e, now)
		}
	}
	return out
}

// missing reports whether there is evidence that a member is not there.
func (m *member) missing(now, patience int64) bool {
	return now-m.heard >= silentFor*patience || m.lost > 0 && now-m.lost >= lostFor*patience
}

// spread tells news to friends.
func (g *Gossip) spread(now int64, out []Message) []Message {
	if len(g.news) == 0 || now < g.tell {
		return out
	}
	g.tell, g.last = now+tellEvery, now
	slices.SortStableFunc(g.news, func(a, b *member) int { return b.left - a.left }) // what was told least
	q := message{epoch: g.epoch, sum: g.sum, entries: []Entry{g.self.Entry}}
	size := headSize + g.self.size()
	for _, m := range g.news {
		if size += m.size(); size > maxNews {
			break
		}
		if m != g.self {
			q.entries = append(q.entries, m.Entry)
		}
		if m.left--; m.left > 0 && m.State != Alive {
			g.tell = now + tellSoon
		}
	}
	body := q.encode()
	for _, m := range g.told {
		out = append(out, Message{m.ID, body})
	}
	g.news = slices.DeleteFunc(g.news, func(m *member) bool {
		if m.left > 0 || m.State == Suspect { // which is told until it is decided
			return false
		}
		m.queued = false
		return true
	})
	return out
}

// pick is one of the other members that fit, by chance: the next one from some place on.
func (g *Gossip) pick(fits func(*member) bool) *member {
	if len(g.ring) == 0 {
		return nil
	}
	from := int(g.cfg.Rand() % uint64(len(g.ring)))
	for i := range g.ring {
		if m := g.ring[(from+i)%len(g.ring)]; fits(m) {
			return m
		}
	}
	return nil
}
