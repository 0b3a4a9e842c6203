package eventual

import (
	"errors"
	"slices"

	"unkai"
	"unkai/internal/core/causal"
	"unkai/internal/core/command"
	"unkai/internal/core/terms"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// task is one operation on its way.
type task struct {
	w                *batch
	op               *unkai.Op
	result           *unkai.Result
	bucket           unkai.Bucket
	hash             uint64
	route            *topology.Route
	readers, holding int            // how many are to be asked, and to hold a change
	keeper           *replica.Local // of this node

	// What others have told of the key.
	asked  bool
	told   causal.Record
	heard  []*question
	asking int // that have not answered yet

	// What this node holds of it after the operation.
	own     state
	err     error     // why it does not hold that
	mine    *question // by which it does
	outcome causal.Outcome
	written bool // the operation has changed it, and others are to hold that
	scratch []byte
	make    func(causal.Record) (causal.Record, bool)

	taking int            // others that have not said yet that they hold it
	taken  []unkai.NodeID // and who has
	ahead  int            // those of taking that precede this node; see precedes
}

// state is how far this node is with its own record.
type state uint8

const (
	idle    state = iota
	pending       // it is applied, and not durable yet
	held
	failed
)

func newTask(w *batch) *task {
	t := &task{w: w}
	t.make = t.change
	return t
}

// begin finds out whose the key is.
func (t *task) begin(op *unkai.Op, result *unkai.Result) {
	t.forget()
	c := t.w.c
	t.op, t.result, t.hash = op, result, c.space.Hash(op.Key)
	t.bucket = c.space.Bucket(t.hash)
	t.find()
}

// find finds out, by the present topology, who keeps the key.
func (t *task) find() {
	w, c := t.w, t.w.c
	t.route = w.top.Route(t.bucket)
	t.readers, t.holding = w.top.KeyQuorum(t.op.Key)
	t.keeper = c.cfg.Local
	if slices.Contains(t.route.Members, c.cfg.Self) {
		return
	}
	t.keeper = c.hints.Load()
	if t.keeper == nil || slices.ContainsFunc(t.route.CurrentReplicas(), c.alive) {
		*t.result = unkai.Result{Status: unkai.Failed, Err: coordinator.ErrNotReplica}
	}
}

func (c *Coordinator) alive(id unkai.NodeID) bool {
	return id != 0 && id != c.cfg.Self && c.cfg.Alive(id)
}

// sure reports whether the operation can do with what this node holds.
func (t *task) sure() bool {
	return !t.w.ensure && t.readers <= 1 && t.keeper == t.w.c.cfg.Local && t.w.c.sure(t.bucket, t.route.Epoch)
}

// ask asks the others what they know of the key, and reports whether there are any.
func (w *batch) ask(t *task) bool {
	c := w.c
	t.asked = true
	c.counters.asked.Add(1)
	for _, id := range t.route.Members {
		if c.alive(id) {
			w.askOne(t, id)
		}
	}
	if !w.ensure {
		for _, id := range w.top.Fallbacks(t.bucket, standIns, c.alive) {
			w.askOne(t, id)
		}
	}
	return t.asking > 0
}

func (w *batch) askOne(t *task, id unkai.NodeID) {
	q := w.question(t, id)
	q.ask = true
	t.asking++
	w.open++
	if w.c.cfg.Remote(id).Fetch(&q.Call) {
		w.answered(q)
	}
}

// hear notes an answer, and reports whether the question may be forgotten.
func (t *task) hear(q *question) bool {
	switch {
	case q.ask:
		t.asking--
		t.hearKnown(q)
		return false
	case q.to != 0:
		t.taking--
		if t.precedes(q.to) {
			t.ahead--
		}
		if q.Status == replica.OK {
			t.taken = append(t.taken, q.to)
		} else if q.Status == replica.Rejected && q.known.Reason == replica.MergeWrite && !t.w.over {
			// It has promised to take nothing so old that comes late. This does not: while the
			// operation runs, its own node does not promise.
			t.give(q.to, replica.MergeHandoff, unkai.Watermark{})
		} else if q.Status == replica.Fenced && q.Epoch > t.route.Epoch {
			t.w.c.cfg.OnNewerTopology(q.to)
		}
		return true
	}
	switch q.Status {
	case replica.OK:
		if t.own = held; q.read && t.result.Status == unkai.Unanswered {
			_ = t.answer(q) // if it has expired just now, a sweep will see to that
		}
	default:
		t.own, t.err = failed, q.Err
		if q.Status == replica.Fenced {
			t.err = coordinator.ErrNotReplica
		}
	}
	return false
}

// hearKnown merges what another node has told.
func (t *task) hearKnown(q *question) {
	t.heard = append(t.heard, q)
	if q.Status != replica.OK {
		return
	}
	if known, err := replica.DecodeCausal(&q.Found.Record); err == nil {
		t.told = causal.Merge(t.told, known)
	}
}

// read answers a plain read with what this node holds, and reports false if that has expired.
func (t *task) read() bool {
	w := t.w
	q := w.question(t, 0)
	t.mine, t.own, q.read, q.NoValue, q.Access = q, pending, true, false, access(t.op, w.now)
	w.open++
	if !t.keeper.Read(&q.Call) {
		return true
	}
	if q.Status == replica.OK && !t.answer(q) {
		w.open--
		q.recycle()
		t.mine, t.own = nil, idle
		return false
	}
	w.answered(q)
	return true
}

// answer gives a plain read its result, and reports whether the item is to be left alone.
func (t *task) answer(q *question) bool {
	rec, item := &q.Found.Record, unkai.Item{}
	gone := t.w.top.IsFlushed(rec.Epoch)
	if q.Found.CausalMetaLen > 0 && !rec.Tombstone && !gone {
		item = rec.Item
	}
	out, _ := command.Env{Now: t.w.now, MaxValueLen: t.w.c.cfg.MaxValue}.Apply(item, t.op, nil)
	t.outcome.Result = out.Result
	res := &t.outcome.Result
	res.Flushed = gone && rec.Item.Exists()
	res.Fetched, res.Accessed = q.Found.Fetched, q.Found.LastAccess
	if causal.HasMultipleVersions(rec.CausalMeta) && !gone {
		if known, err := replica.DecodeCausal(rec); err == nil {
			t.outcome.Record = known
		}
		if len(t.outcome.Record.Siblings(nil, t.w.top.FlushEpoch)) > 1 {
			t.w.c.counters.siblings.Add(1)
			if met := t.w.c.cfg.OnConflict; met != nil {
				met(t.op.Key)
			}
		}
	}
	t.keepResult()
	return !out.Changed
}

// apply does the operation to what this node holds.
func (t *task) apply() {
	w, c := t.w, t.w.c
	if !t.asked && command.IsReadOnly(t.op) && t.read() {
		return
	}
	for try := 0; ; try++ {
		q := w.question(t, 0)
		t.mine, t.own = q, pending
		q.known.Mutate, q.known.ReplaceCorrupt, q.Access = t.make, t.answers() > 0, access(t.op, w.now)
		w.open++
		if !t.keeper.Update(&q.Call) {
			break // it is applied, and what it has said can be told to others
		}
		if q.Status == replica.OK {
			if t.doubts() && w.ask(t) { // others may know the value that it is about
				w.hearOut(t)
				w.open--
				q.recycle()
				continue
			}
			w.answered(q)
			break
		}
		again := false
		switch {
		case try == maxTries:
		case q.Status == replica.Fenced:
			if top := c.cfg.Topology(); top != w.top {
				w.top, again = top, true
				t.find()
			}
		case errors.Is(q.Err, store.ErrCorrupt) && !t.asked:
			c.OnRecordsDropped(t.bucket)
			if again = w.ask(t); again {
				w.hearOut(t)
			}
		}
		if !again || t.result.Status != unkai.Unanswered {
			w.answered(q)
			if command.IsReadOnly(t.op) && t.outcome.Result.Status != unkai.Unanswered {
				t.keepResult() // what others know could not be kept, and can be told
				t.own, t.err = held, nil
			}
			return
		}
		w.open--
		q.recycle()
	}
	if t.err != nil {
		return // nothing was written, though the disk may have yet to answer
	}
	t.keepResult()
	switch {
	case t.written:
		t.spread()
	case t.asked:
		t.mend()
	}
}

// doubts reports whether a compared unique is another one here, and the others were not asked.
func (t *task) doubts() bool {
	s := t.outcome.Result.Status
	return t.op.Compare && !t.asked && !t.w.ensure && (s == unkai.Exists || s == unkai.Miss)
}

// maxTries bounds how often an operation begins again under a newer topology.
const maxTries = 8

// answers is how many of the others have told what they know.
func (t *task) answers() (n int) {
	for _, q := range t.heard {
		if q.Status == replica.OK {
			n++
		}
	}
	return n
}

// awaitsFirstReplica reports whether the operation has asked other nodes, and no replica has
// responded yet.
func (t *task) awaitsFirstReplica() bool {
	return t.asking > 0 && !slices.ContainsFunc(t.heard, func(q *question) bool { return slices.Contains(t.route.Members, q.to) })
}

// change is what becomes of the record. It runs under the key's lock.
func (t *task) change(old causal.Record) (causal.Record, bool) {
	w, c, q := t.w, t.w.c, t.mine
	if q.known.WasCorrupt { // the record had changes of this node that other nodes may still hold
		c.OnRecordsDropped(t.bucket)
	}
	known := old
	if t.asked {
		known = causal.Merge(old, t.told)
	}
	if len(known.Versions) > 0 { // else the record may have been lost
		known = known.WithWatermark(t.keeper.Watermark(t.bucket))
	}
	law := causal.Env{
		Now: w.now, MaxValueLen: c.cfg.MaxValue, Epoch: t.route.Epoch, FlushEpoch: w.top.FlushEpoch,
		Stable: t.sure() && c.watch.stable.Load(),
	}
	if w.top.SupportsVersionStamps() {
		law.Clock = clock(c.cfg.WriteTime())
	}
	if !t.w.ensure {
		if late := t.op.Until; late != 0 && int64(coordinator.Uptime()) > late || known.Seen.Cancels(causal.Attempt(t.op.Attempt)) {
			t.err = coordinator.ErrRequestExpired
			return old, false
		}
		law.Dot, law.CompleteSince = c.nextDot(t.bucket, t.keeper, w.self.Seat, w.now, &known, len(t.op.Beside))
		if t.err = c.cfg.ReserveBallot(law.Dot); t.err != nil {
			return old, false
		}
		t.outcome, t.scratch = law.Apply(known, t.op, t.scratch[:0])
	} else {
		t.outcome = causal.Outcome{Record: known, Result: unkai.Result{Status: unkai.OK}}
	}
	next := t.outcome.Record
	t.written = t.outcome.Changed
	q.Fetched, q.Accessed = q.Found.Fetched, q.Found.LastAccess
	res := &t.outcome.Result
	if !res.Created {
		res.Fetched, res.Accessed = q.Fetched, q.Accessed
	}
	if t.outcome.Replaced {
		q.Fetched, q.Accessed = false, 0
	}
	if a := access(t.op, w.now); a != store.NoAccess && res.Status == unkai.OK {
		q.Fetched, q.Accessed = true, uint32(a)
	}
	return next, next.Digest() != old.Digest() && len(next.Versions) > 0
}

// keepResult gives the operation its result, and the value of a Get memory of the batch's.
func (t *task) keepResult() {
	*t.result = t.outcome.Result
	v := t.result.Item.Value
	t.result.Item.Value = nil
	if t.op.Kind != unkai.Get || t.op.NoValue {
		return
	}
	t.result.Item.Value = t.w.b.Keep(v)
	if t.result.Status != unkai.OK || !t.wantsSiblings() {
		return
	}
	if all := t.outcome.Record.Siblings(nil, t.w.top.FlushEpoch); len(all) > 1 {
		t.result.Siblings = all[1:] // the first is the item
		for i := range t.result.Siblings {
			it := &t.result.Siblings[i]
			if !t.op.Kept {
				_, it.Value = terms.SplitRawValue(it.Value)
			}
			it.Value = t.w.b.Keep(it.Value)
		}
	}
}

// wantsSiblings reports whether all values are wanted that stand beside each other.
func (t *task) wantsSiblings() bool {
	ns := t.w.top.Namespace(t.op.Key)
	return t.op.Siblings || ns != nil && ns.Siblings && !t.op.Meta
}

// access is how an operation counts as an access of its key.
func access(op *unkai.Op, now int64) store.AccessTime {
	if op.NoBump || op.Kind != unkai.Get && op.Kind != unkai.Touch {
		return store.NoAccess
	}
	return store.AccessTime(now / 1000)
}

// spread has the other replicas take over what stands now.
func (t *task) spread() {
	for _, id := range t.route.Members {
		if t.w.c.alive(id) {
			t.give(id, replica.MergeWrite, unkai.Watermark{})
		}
	}
}

// give has a node hold what this one does.
func (t *task) give(id unkai.NodeID, how replica.MergeReason, watermark unkai.Watermark) {
	w := t.w
	q := w.question(t, id)
	q.known.Record, q.known.Reason, q.known.Watermark = t.mine.known.Record, how, watermark
	q.known.Relaxed = how == replica.MergeWrite && t.holding <= 1 && !w.ensure // this node holds it
	t.taking++
	if t.precedes(id) {
		t.ahead++
		q.known.Relaxed = false
	}
	w.open++
	if w.c.cfg.Remote(id).Merge(&q.Call) {
		w.answered(q)
	}
}

// precedes reports whether routers prefer a replica to this node. Such a replica serves the next
// read, possibly without asking the others. So a write waits until that replica has either stored
// it or counted it as missed, whatever W is.
func (t *task) precedes(id unkai.NodeID) bool {
	at := slices.Index(t.route.Members, id)
	return at >= 0 && at < slices.Index(t.route.Members, t.w.c.cfg.Self)
}

// holders is how many nodes are known to hold what stands now.
func (t *task) holders() int {
	n := len(t.taken)
	if t.own == held {
		n++
	}
	return n
}

// waits reports whether more may still come of what the operation wants.
func (t *task) waits() bool {
	if t.w.ensure && t.taking > 0 {
		return true
	}
	return t.own == pending || t.written && t.own != failed && (t.ahead > 0 || t.taking > 0 && t.holders() < t.holding)
}

// standIn has nodes that hold no replica keep what too few replicas have taken.
func (t *task) standIn() {
	c := t.w.c
	missing := t.holding - t.holders()
	if !t.written || t.own == failed || missing <= 0 {
		return
	}
	for _, id := range t.w.top.Fallbacks(t.bucket, missing, c.alive) {
		t.give(id, replica.MergeHandoff, unkai.Watermark{})
		c.counters.hinted.Add(1)
	}
}

// finish says how the operation has ended.
func (t *task) finish() {
	c := t.w.c
	switch {
	case t.err != nil && t.own != failed:
		*t.result = unkai.Result{Status: unkai.Failed, Err: coordinator.WrapTooFewReplicas(t.err)}
	case t.mine == nil || command.IsReadOnly(t.op) && t.own != failed && t.result.Status != unkai.Unanswered:
	case t.own == held:
		if !t.w.ensure && t.written && t.holders() < t.holding {
			c.counters.short.Add(1)
		}
	case t.own == pending && command.IsReadOnly(t.op):
		*t.result = unkai.Result{Status: unkai.Failed, Err: coordinator.WrapTooFewReplicas(errSlow)}
	case t.own == pending:
		*t.result = unkai.Result{Status: unkai.InDoubt, Err: errSlow}
	case t.result.Status == unkai.Unanswered || !t.written: // nothing was applied
		*t.result = unkai.Result{Status: unkai.Failed, Err: coordinator.WrapTooFewReplicas(t.err)}
	default:
		*t.result = unkai.Result{Status: unkai.InDoubt, Err: t.err}
	}
}

// errSlow: the store has taken it, and does not say that it is durable.
var errSlow = errors.New("the local store timed out")

// forget lets go of what the operation was about.
func (t *task) forget() {
	if t.op == nil {
		return
	}
	for _, q := range t.heard {
		q.recycle()
	}
	if t.mine != nil && t.own != pending { // else it is recycled when it is answered
		t.mine.recycle()
	}
	if cap(t.scratch) > maxKept {
		t.scratch = nil
	}
	*t = task{w: t.w, make: t.make, heard: t.heard[:0], taken: t.taken[:0], scratch: t.scratch[:0]}
}
