package eventual

import (
	"slices"
	"sync"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

const (
	// peerGrace is how much longer than a round trip an operation waits for another node. Then it
	// continues as if that node were unreachable.
	peerGrace = 250 * time.Millisecond
	// standIns is how many nodes are asked, beside the replicas, whether they have stood in.
	standIns = 2
	// maxKept is how large a buffer is that is kept for later, in bytes.
	maxKept = 64 << 10
)

// batch is a Batch on its way through a coordinator.
type batch struct {
	c     *Coordinator
	b     *unkai.Batch
	top   *topology.Topology
	self  topology.Node
	now   int64
	tasks []*task
	open  int       // questions that are waited for
	over  bool      // what comes now comes too late for anything to follow from it
	until time.Time // when single operations stop to wait for what others know; zero: none has

	ensure bool // all replicas are to hold the same afterwards, and nothing else is to happen

	wake  chan struct{}
	timer *time.Timer
	mu    sync.Mutex
	life  uint64 // which use of the batch it is: later answers are nobody's
	came  []*question
	taken []*question
}

func newBatch(c *Coordinator) *batch {
	w := &batch{c: c, wake: make(chan struct{}, 1), timer: time.NewTimer(time.Hour)}
	w.timer.Stop()
	return w
}

// question is a call of another node, or of this one.
type question struct {
	replica.Call
	known replica.CausalArgs
	key   []byte // its own: another node may answer when the operation is over
	w     *batch
	life  uint64
	t     *task
	to    unkai.NodeID // 0: this one
	ask   bool         // what it knows; else to hold something
	read  bool         // this node, for a plain read
}

var questions = sync.Pool{New: func() any { return new(question) }}

func (w *batch) question(t *task, to unkai.NodeID) *question {
	q := questions.Get().(*question)
	q.w, q.life, q.t, q.to, q.ask, q.read = w, w.life, t, to, false, false
	q.key = append(q.key[:0], t.op.Key...)
	q.Epoch, q.Bucket, q.Hash, q.Key = t.route.Epoch, t.bucket, t.hash, q.key
	q.Causal, q.Done, q.Buf = &q.known, q, q.Buf[:0]
	q.Access, q.NoValue, q.Fetched, q.Accessed = store.NoAccess, false, false, 0
	return q
}

// OnCallDone implements replica.Answered.
func (q *question) OnCallDone(*replica.Call) {
	w := q.w
	w.mu.Lock()
	mine := q.life == w.life
	if mine {
		w.came = append(w.came, q)
	}
	w.mu.Unlock()
	if !mine {
		q.recycle()
		return
	}
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

func (q *question) recycle() {
	q.Reset()
	q.w, q.t, q.known.Record, q.known.Mutate = nil, nil, store.Record{}, nil
	if cap(q.Buf) > maxKept {
		q.Buf = nil
	}
	questions.Put(q)
}

// Do answers the operations of b that have no result yet, in order, and at least one of them;
// it stops early when the values of the answers have filled b.Room.
func (c *Coordinator) Do(b *unkai.Batch) {
	running := c.running.enter()
	defer running.Add(-1)
	w := c.batches.Get().(*batch)
	w.b, w.top, w.now = b, c.cfg.Topology(), c.cfg.Now()
	self, ok := w.top.Node(c.cfg.Self)
	if !ok {
		for len(b.Results) < len(b.Ops) {
			b.Results = append(b.Results, unkai.Result{Status: unkai.Failed, Err: coordinator.ErrNotReplica})
		}
		w.end()
		return
	}
	w.self = self
	for first := true; len(b.Results) < len(b.Ops) && (first || b.Room == 0 || len(b.Values) < b.Room); first = false {
		n := len(b.Results)
		last := min(len(b.Ops), n+maxTasks)
		if b.Room > 0 {
			last = min(last, n+maxRoomTasks)
		}
		b.Results = slices.Grow(b.Results, last-n)[:last]
		w.run(b.Ops[n:last], b.Results[n:last])
	}
	w.end()
}

const (
	// maxTasks is how many operations of a batch go on at once, and maxRoomTasks where
	// their answers have limited room.
	maxTasks     = 256
	maxRoomTasks = 16
)

func (w *batch) end() {
	w.drop()
	for _, t := range w.tasks {
		t.forget()
	}
	w.b, w.top, w.open, w.ensure = nil, nil, 0, false
	w.c.batches.Put(w)
}

// run answers some operations.
func (w *batch) run(ops []unkai.Op, results []unkai.Result) {
	for len(w.tasks) < len(ops) {
		w.tasks = append(w.tasks, newTask(w))
	}
	tasks := w.tasks[:len(ops)]
	w.until = time.Time{}
	asked := false
	large := 0
	for i, t := range tasks {
		large += len(ops[i].Value)
		results[i] = unkai.Result{}
		t.begin(&ops[i], &results[i])
		if t.result.Status == unkai.Unanswered && !t.sure() {
			asked = w.ask(t) || asked
		}
	}
	if asked {
		limit := w.c.peerTimeout()
		w.wait(limit, func() bool { return w.open == 0 })
		// If every replica is late, this node is probably the slow one, and its own copy may be stale.
		w.wait(w.c.maxPeerTimeout()-limit, func() bool { return !slices.ContainsFunc(tasks, (*task).awaitsFirstReplica) })
		w.drop()
	}
	for _, t := range tasks { // in order: each sees what those before it have done
		if t.result.Status == unkai.Unanswered {
			t.apply()
		}
	}
	done := func() bool { return !slices.ContainsFunc(tasks, (*task).waits) }
	limit := w.c.peerTimeout() + replica.ExtraTimeout(large)
	w.wait(limit, done)
	for _, t := range tasks {
		t.standIn()
	}
	w.wait(limit, done)
	// What this node is to hold itself is waited for to the end.
	w.wait(w.c.cfg.Timeout+replica.ExtraTimeout(large), func() bool { return !slices.ContainsFunc(tasks, func(t *task) bool { return t.own == pending }) })
	for _, t := range tasks {
		t.finish()
	}
	w.drop()
}

// peerTimeout is how long an operation waits for the response of another node.
func (c *Coordinator) peerTimeout() time.Duration {
	return min(peerGrace+time.Duration(c.watch.roundTrip.Load()), c.maxPeerTimeout())
}

// maxPeerTimeout leaves half of the time of a batch for the steps that follow a wait.
func (c *Coordinator) maxPeerTimeout() time.Duration { return max(c.cfg.Timeout/2, peerGrace) }

// hearOut waits for what others know of a key. All operations together have no longer for that
// than one.
func (w *batch) hearOut(t *task) {
	if w.until.IsZero() {
		w.until = time.Now().Add(w.c.peerTimeout())
	}
	w.wait(time.Until(w.until), func() bool { return t.asking == 0 })
}

// drop has answers that come from now on be nobody's.
func (w *batch) drop() {
	w.mu.Lock()
	w.life++
	w.mu.Unlock()
	w.over = true
	w.see()
	w.over, w.open = false, 0
}

// see takes the answers that have come.
func (w *batch) see() {
	w.mu.Lock()
	w.taken, w.came = w.came, w.taken[:0]
	w.mu.Unlock()
	for i, q := range w.taken {
		w.answered(q)
		w.taken[i] = nil
	}
	w.taken = w.taken[:0]
}

// answered notes an answer, once it is there.
func (w *batch) answered(q *question) {
	w.open--
	if q.t.hear(q) {
		q.recycle()
	}
}

// wait waits until something is so, but no longer than that.
func (w *batch) wait(limit time.Duration, done func() bool) {
	w.see()
	if done() {
		return
	}
	w.timer.Reset(limit)
	defer w.timer.Stop()
	for {
		select {
		case <-w.wake:
			if w.see(); done() {
				return
			}
		case <-w.timer.C:
			w.see()
			return
		}
	}
}
