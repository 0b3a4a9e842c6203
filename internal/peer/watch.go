package peer

import (
	"slices"
	"time"

	"unkai"
)

// sumUpEvery is how many ticks go by until the log is looked after.
const sumUpEvery = int64(time.Second / tick)

// watch is the one timer of a Port: at every tick it ends calls whose time is
// up and connections that are dead. While nothing is awaited it rests.
func (p *Transport) watch() {
	t := time.NewTicker(tick)
	defer t.Stop()
	var out []*outbound
	var in []*inbound
	rests, sumUp := int64(1), sumUpEvery
	for {
		early := false
		select {
		case <-p.ctx.Done():
			return
		case <-p.clock.early:
			early = true
		case <-t.C:
		}
		now, ticks, late := p.clock.awake(early)
		if late > 0 {
			p.late.late(ticks, late)
		}
		cluster, oldest := p.cfg.ClusterID(), p.oldest()
		out, in = out[:0], in[:0]
		p.mu.Lock()
		for o := range p.out {
			out = append(out, o)
		}
		for i := range p.in {
			in = append(in, i)
		}
		p.mu.Unlock()
		often, next := p.often(out), restTicks
		for _, o := range out {
			o.expire(now)
			seldom := 2 * often
			if !o.bulk {
				seldom = often // this is the one that tells whether the node is alive
			}
			next = min(next, o.watch(ticks, seldom, cluster, oldest))
			o.retire(ticks)
		}
		for _, i := range in {
			next = min(next, i.watch(ticks, 2*often, cluster, oldest))
		}
		if ticks >= sumUp {
			sumUp = ticks + sumUpEvery
			for _, r := range *p.peers.Load() {
				r.sumUp()
			}
		}
		if next > 1 { // not for each of many connections by itself
			next = max(next, min(often/5, restTicks))
		}
		// Who puts a call in from now on sees that the clock rests, or is seen here.
		p.clock.rest(next)
		if until := now + next*int64(tick); next > 1 && slices.ContainsFunc(out, func(o *outbound) bool { return o.hurries(until) }) {
			next = 1
			p.clock.rest(next)
		}
		if early || next != rests {
			rests = next
			t.Reset(time.Duration(rests) * tick)
		}
		clear(out)
		clear(in)
	}
}

// How often another node is asked whether it is there when nothing else is heard from it: as
// often as that costs little. Of many nodes each is asked less often.
const (
	askAfter    = int64(250 * time.Millisecond / tick)
	askEachNode = int64(50 * time.Millisecond / tick)
	askLater    = int64(50 * time.Millisecond / tick) // of two nodes one asks
	askSeldom   = int64(20 * time.Second / tick)      // others tell who is dead
)

// often is after how many ticks of silence a node is asked.
func (p *Transport) often(out []*outbound) int64 {
	if p.kept.Load() != nil {
		return askSeldom
	}
	nodes := int64(0)
	for _, o := range out {
		if !o.bulk {
			nodes++
		}
	}
	return max(askAfter, askEachNode*nodes)
}

// doubt asks a node on all its connections whether it is there.
func (p *Transport) doubt(id unkai.NodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for o := range p.out {
		if o.to.id == id {
			o.ask()
		}
	}
	for i := range p.in {
		if i.from == id && !i.gateway {
			i.ask()
		}
	}
	p.clock.wake()
}

// watch ends the wire if it is dead, or was opened before this node had its
// cluster and may lead into another one, or leads to a node that is too old by now. It says after
// how many ticks to look again.
func (w *wire) watch(ticks, seldom int64, cluster uint64, oldest uint8) (again int64) {
	if !w.up.Load() {
		return restTicks
	}
	again, err := w.judge(ticks, seldom)
	if err == nil && w.mine != cluster && w.theirs != cluster {
		err = ErrOtherCluster
	}
	if err == nil && w.newest < oldest {
		err = errWrongVersion
	}
	if err != nil {
		w.abort(err)
		return 1
	}
	return again
}
