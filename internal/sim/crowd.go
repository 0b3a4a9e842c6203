package sim

import (
	"context"
	"errors"
	"fmt"
	"time"

	"unkai"
	"unkai/internal/api"
)

// crowd has nodes of a large cluster die, stand still, be cut off, come back and leave.
func (w *World) crowd() {
	ids := make([]unkai.NodeID, len(w.hosts))
	for i, h := range w.hosts {
		n, _ := h.running()
		ids[i] = n.ID()
	}
	if w.cfg.Memory {
		w.loseMemory(ids)
		return
	}
	first, second := w.hosts[1], w.hosts[2]
	only := func(lost *host) func(*host) bool { return func(h *host) bool { return h == lost } }
	nobody := only(nil)
	w.later(0, "crash", func() { w.crash(first) })
	w.wantKnown(ids, "a dead node", 3*time.Second, only(first))
	w.later(0, "start", func() { w.start(first) })
	w.wantKnown(ids, "a node that was started again", 20*time.Second, nobody)

	w.later(10*time.Second, "stall", func() { // when there is no news
		second.until = time.Now().Add(15 * time.Second)
		w.judge()
		w.bus.after(15*time.Second+1, &event{name: "resume", do: w.judge})
	})
	w.wantKnown(ids, "a paused node", 5*time.Second, only(second))
	w.wantKnown(ids, "a resumed node", 30*time.Second, nobody)

	lost := func(h *host) bool { return h.number%w.cfg.Zones == 0 }
	w.later(10*time.Second, "cut", func() { // who stood still is patient with others for a while
		for i, a := range w.hosts {
			for j, b := range w.hosts {
				w.cut[i][j] = lost(a) != lost(b)
			}
		}
		w.judge()
	})
	w.wantKnown(ids, "a lost zone", 5*time.Second, lost)
	w.later(0, "mend", w.mend)
	w.wantKnown(ids, "a zone that is back", 30*time.Second, nobody)

	leaver := w.hosts[w.cfg.Nodes-1]
	n, gone := leaver.running()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	node, _ := w.hosts[0].running()
	for from := time.Now(); ; w.later(time.Second, "ask again", func() {}) {
		_, err := node.Operator().StartJob(ctx, api.JobRequest{Kind: "detach", Nodes: []string{n.ID().String()}})
		if err == nil {
			break
		}
		if !errors.Is(err, api.ErrConflict) || time.Since(from) > 20*time.Second { // it waits for those that are back to serve
			w.fail(fmt.Errorf("a node cannot leave: %w", err))
			return
		}
	}
	select {
	case <-gone:
	case <-ctx.Done():
		w.fail(errors.New("a drained node has not left"))
	}
	w.settle("when a node has left")
}

// loseMemory has several nodes end at once and start again, which takes them what they held: only they
// begin new incarnations, each one, or another where the answer was lost. One is started twice.
func (w *World) loseMemory(ids []unkai.NodeID) {
	lost := func(h *host) bool { return h.number%w.cfg.Zones == 0 && h.number < w.cfg.Nodes/2 }
	each := func(what string, f func(*host)) {
		w.later(0, what, func() {
			for _, h := range w.hosts {
				if lost(h) {
					f(h)
				}
			}
		})
	}
	each("crash", w.crash)
	w.wantKnown(ids, "several dead nodes", 5*time.Second, lost)
	each("start", w.start)
	twice := w.hosts[w.cfg.Zones]
	w.later(time.Duration(w.cfg.Seed%2000)*time.Millisecond, "crash", func() {
		w.crash(twice)
		w.start(twice)
	})
	w.wantKnown(ids, "nodes that were started again", 20*time.Second, func(*host) bool { return false })
	w.settle("when nodes have lost their memory")
	n, _ := w.hosts[1].running()
	for _, h := range w.hosts {
		m, _ := n.Topology().Node(ids[h.number])
		most := unkai.Incarnation(1)
		switch { // an answer may be lost, or two
		case h == twice:
			most = 3 + 2
		case lost(h):
			most = 2 + 2
		}
		if m.Incarnation > most || lost(h) && m.Incarnation < 2 {
			w.fail(fmt.Errorf("host %d has incarnation %d in its life %d", h.number, m.Incarnation, h.life))
		}
	}
}

// wantKnown waits until all nodes that are not lost hold exactly those for away.
func (w *World) wantKnown(ids []unkai.NodeID, what string, most time.Duration, lost func(*host) bool) {
	from := time.Now()
	for {
		why := ""
		w.later(53*time.Millisecond, "look", func() { why = w.unknown(ids, lost) })
		took := time.Since(from)
		if why == "" {
			w.logf("KNOWN %s after %v", what, took)
			return
		}
		if took > most {
			w.fail(fmt.Errorf("not all know of %s after %v: %s", what, most, why))
			return
		}
	}
}

func (w *World) unknown(ids []unkai.NodeID, lost func(*host) bool) string {
	for _, h := range w.hosts[:w.cfg.Nodes] {
		n, _ := h.running()
		if lost(h) {
			continue
		}
		if n == nil {
			return fmt.Sprintf("host %d does not serve", h.number)
		}
		for _, o := range w.hosts[:w.cfg.Nodes] {
			if n.Reachable(ids[o.number]) == lost(o) {
				return fmt.Sprintf("for host %d, host %d is there: %v", h.number, o.number, !lost(o))
			}
		}
	}
	return ""
}
