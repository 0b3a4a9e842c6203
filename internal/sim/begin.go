package sim

import (
	"errors"
	"fmt"
	"time"
)

// beginTogether has nodes with the same settings start in any order, while some crash and the
// network breaks, and begin one cluster.
func (w *World) beginTogether() {
	const trouble = 20 * time.Second
	w.later(0, "begin", func() {
		w.until = time.Now().Add(trouble)
		for _, h := range w.hosts[:w.cfg.Nodes] {
			w.bus.after(w.upTo(trouble), &event{name: "start", do: func() { w.start(h) }})
		}
		w.disturb()
	})
	w.later(trouble+10*time.Second, "heal", w.heal)
	w.settle("at the beginning")
	clusters := map[uint64]int{}
	for _, h := range w.hosts[:w.cfg.Nodes] {
		if n, _ := h.running(); n != nil {
			clusters[n.Topology().ClusterID]++
		}
	}
	if len(clusters) != 1 {
		w.fail(errors.New(fmt.Sprint("nodes began clusters of their own: ", clusters)))
	}
}

// beginNoOther empties all nodes but one. They are enough to begin a cluster, and must not: the one
// that is left has the data.
func (w *World) beginNoOther() {
	if w.cfg.Expect == 0 || w.cfg.Nodes <= w.cfg.Expect {
		return
	}
	others := w.hosts[1:w.cfg.Nodes]
	w.later(0, "empty", func() {
		for _, h := range others {
			w.empty(h)
		}
	})
	w.later(time.Minute, "look", func() {
		for _, h := range others {
			if n, _ := h.running(); n != nil {
				w.fail(fmt.Errorf("host %d has begun another cluster, beside one that has the data", h.number))
			}
		}
	})
}

// disturb has something go wrong every now and then with nodes that begin a cluster.
func (w *World) disturb() {
	w.before(w.upTo(2*time.Second), "disturb", func() {
		h := w.hosts[w.bus.rng.IntN(w.cfg.Nodes)]
		switch w.bus.rng.IntN(4) {
		case 0:
			if h.endpoint != nil {
				w.crash(h)
				w.bus.after(w.upTo(3*time.Second), &event{name: "restart", do: func() { w.start(h) }})
			}
		case 1:
			w.stall(h, 3*time.Second)
		case 2:
			w.halves()
		case 3:
			w.mend()
		}
		w.disturb()
	})
}
