package coordinator

import (
	"errors"
	"time"

	"unkai"
	"unkai/internal/activity"
)

// parts are the moments of a round that tell where its time went, in milliseconds since 1970. No
// clock is read for them unless the store had to.
type parts struct {
	began int64
	read  int64 // when the store had read the key; 0: at once
	last  unkai.NodeID
	asked int
}

// unread stands for a moment to come.
const unread = -1

// told notes the answers that a poll has waited for.
func (p *parts) told(q *poll) { p.last, p.asked = q.route.Members[q.last], p.asked+1 }

// done ends a task that is answered.
func (w *work) done(t *task) {
	w.open--
	w.batch.Last = t.parts.last
	if w.slow {
		w.note(t)
	}
}

// note remembers a task that took long, unless another node will be asked for it.
func (w *work) note(t *task) {
	for _, err := range [...]error{ErrNotReplica, ErrNeedsCoordinator, ErrTooFewReplicas, ErrRequestExpired} {
		if errors.Is(t.result.Err, err) {
			return
		}
	}
	p, ends := &t.parts, w.c.cfg.Now()
	since := func(from int64) int64 { return max(0, ends-max(from, w.now)) }
	out := activity.Timings{LastNode: p.last, RoundTrips: p.asked}
	if p.began > w.now {
		out.Queue = p.began - w.now
	}
	switch {
	case p.asked == 0 && t.result.Err != nil: // nobody has told how far it was
	case p.asked == 0:
		out.Store = since(p.began)
	case p.read > 0:
		out.Store, out.Replicas = since(p.began)-since(p.read), since(p.read)
	default:
		out.Replicas = since(p.began)
	}
	// By the same clock as its parts, which add up to it.
	w.c.cfg.SlowLog.Record(t.op, t.result, time.Duration(max(0, ends-w.now))*time.Millisecond, out)
}
