package router

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"unkai"
	"unkai/internal/activity"
	"unkai/internal/core/command"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/peer"
)

// fan spreads the operations of a batch over the nodes that coordinate them,
// and gathers the results.
type fan struct {
	g      *Router
	b      *unkai.Batch
	groups []*group
	unused []*group // of earlier batches
	ended  chan *group
	latest *group // that has ended
	began  time.Time
	until  time.Time
	wait   time.Duration          // for a newer topology, last
	reads  bool                   // nothing in the batch changes anything
	tried  map[int][]unkai.NodeID // by operation: who was asked in vain
	doubts map[int]unkai.Result   // of operations that somebody may have done
	alive  []judged
	hold   time.Time // before that nobody else is asked for what a silent node may begin

	extended   bool          // see extendForFailover
	firstWrite uint64        // write ID of the batch's first operation; 0: none is assigned yet
	retries    map[int]uint8 // by operation: attempts that ended in doubt
}

// judged is a node and whether it was alive when the round began: operations on one
// key must not part because it dies between them.
type judged struct {
	id    unkai.NodeID
	alive bool
}

// group is what goes to one node.
type group struct {
	peer.Call
	fan   *fan
	to    unkai.NodeID
	ops   []int // of the batch
	first int   // of these
	local unkai.Batch
	sent  time.Time
	stale time.Time // when the node can no longer begin the writes that may be retried
}

// CallDone implements peer.Done.
func (gr *group) CallDone(*peer.Call) { gr.fan.ended <- gr }

// wandering reports whether a result says that another node has to be asked.
func wandering(r unkai.Result) bool {
	return r.Err != nil && r.Status == unkai.Failed &&
		(errors.Is(r.Err, coordinator.ErrNotReplica) || errors.Is(r.Err, coordinator.ErrNeedsCoordinator) || lonely(r))
}

// lonely reports whether a result says that its node reached too few replicas.
// Others do better only if they are alive.
func lonely(r unkai.Result) bool { return errors.Is(r.Err, coordinator.ErrTooFewReplicas) }

// run answers the operations from first to last, but those that have a result
// already. The batch came at a moment.
func (f *fan) run(g *Router, b *unkai.Batch, first, last int, reads bool, began time.Time) {
	stored := 0
	for i := first; i < last; i++ {
		stored += len(b.Ops[i].Value)
	}
	// Twice what the coordinator waits for longer: the values have to come there first.
	f.g, f.b, f.reads, f.began = g, b, reads, began
	f.until = f.began.Add(g.cfg.Timeout + 2*replica.ExtraTimeout(stored))
	if cap(f.ended) < last-first {
		f.ended = make(chan *group, last-first)
	}
	todo := make([]int, 0, maxValues)
	for i := first; i < last; i++ {
		if r := &b.Results[i]; r.Status == unkai.Unanswered {
			todo = append(todo, i)
		} else if wandering(*r) {
			f.again(i, g.cfg.Self)
			todo = append(todo, i)
		}
	}
	for round := 0; len(todo) > 0; round++ {
		todo = f.round(todo, round)
	}
	if took := time.Since(f.began); took >= g.cfg.SlowLog.Threshold() {
		f.note(first, last, took)
	}
}

// note remembers an operation that took long though no coordinator says why: then it was the way
// to the one that has answered last, or several had to be asked.
func (f *fan) note(first, last int, took time.Duration) {
	if activity.AnyLogged(f.b.Results[first:last]) {
		return
	}
	p, at := activity.Timings{Forwarded: true}, first
	if f.latest != nil {
		p.LastNode, at = f.latest.to, f.latest.first
	}
	f.g.cfg.SlowLog.Record(&f.b.Ops[at], &f.b.Results[at], took, p)
}

// maxKept is how many bytes of buffers a fan keeps for the next batch.
const maxKept = 64 << 10

// end forgets the batch. Every call has ended by now, so the groups can be used again.
func (f *fan) end() {
	for _, gr := range f.groups {
		gr.ops, gr.Err, gr.local = gr.ops[:0], nil, unkai.Batch{}
		f.unused = append(f.unused, gr)
	}
	clear(f.groups)
	size := 0
	for _, gr := range f.unused {
		size += cap(gr.Body) + cap(gr.Reply)
	}
	if size > maxKept {
		f.unused = nil
	}
	*f = fan{groups: f.groups[:0], unused: f.unused, ended: f.ended, alive: f.alive[:0]}
}

// group is an empty one for a node.
func (f *fan) group(to unkai.NodeID) *group {
	last := len(f.unused) - 1
	if last < 0 {
		return &group{fan: f, to: to}
	}
	gr := f.unused[last]
	f.unused, gr.to = slices.Delete(f.unused, last, last+1), to
	return gr
}

// judge reports whether a node is alive, and says the same for a whole round.
func (f *fan) judge(id unkai.NodeID) bool {
	for _, j := range f.alive {
		if j.id == id {
			return j.alive
		}
	}
	j := judged{id, f.g.cfg.Network.IsAlive(id)}
	f.alive = append(f.alive, j)
	return j.alive
}

// again notes that an operation found nobody at a node.
func (f *fan) again(i int, at unkai.NodeID) {
	if f.tried == nil {
		f.tried = map[int][]unkai.NodeID{}
	}
	f.tried[i] = append(f.tried[i], at)
	if at != f.g.cfg.Self {
		f.g.retried.Add(1)
	}
}

const (
	// maxRounds bounds how often operations are brought to other nodes.
	maxRounds = 32
	// lag is how long is waited for a newer topology at first, and then twice as
	// long each time, up to maxLag.
	lag    = time.Millisecond
	maxLag = 64 * time.Millisecond
)

// lagging reports whether all of a key's nodes have said that others hold it:
// then this node or they have yet to hear of the present topology.
func (f *fan) lagging(i, round int) bool {
	return len(f.tried[i]) > 0 && wandering(f.b.Results[i]) && !lonely(f.b.Results[i]) && round < maxRounds && time.Now().Before(f.until)
}

// overtaken reports whether a later change of the same key has been tried already, so
// that this operation would come after what its client sent behind it.
func (f *fan) overtaken(i int) bool {
	op := &f.b.Ops[i]
	for j := i + 1; j < len(f.b.Results); j++ {
		later := &f.b.Ops[j]
		if bytes.Equal(op.Key, later.Key) && !command.IsReadOnly(later) && f.b.Results[j].Status != unkai.Unanswered &&
			f.b.Results[j].Status != unkai.Failed {
			return true
		}
	}
	return false
}

// repeatReads adds to a group the reads that follow a retried write of their key and were already
// answered without it. It leaves the reads after the key's next write to that write.
func (f *fan) repeatReads(gr *group, write int, todo []int) {
	op := &f.b.Ops[write]
	if command.IsReadOnly(op) {
		return
	}
	for j := write + 1; j < len(f.b.Results); j++ {
		if !bytes.Equal(op.Key, f.b.Ops[j].Key) {
			continue
		}
		_, pending := slices.BinarySearch(todo, j)
		switch {
		case !command.IsReadOnly(&f.b.Ops[j]):
			if pending || f.b.Results[j].Status != unkai.Failed {
				return
			}
		case !pending:
			gr.ops = append(gr.ops, j)
			if f.tried != nil { // if both are sent again, they must choose the same node
				f.tried[j] = slices.Clone(f.tried[write])
			}
		}
	}
}

// pause waits for a newer topology.
func (f *fan) pause() {
	f.wait = min(max(2*f.wait, lag), maxLag)
	time.Sleep(f.wait)
}

// round brings each operation to a node and returns those that have to be
// brought to another one.
func (f *fan) round(todo []int, round int) (rest []int) {
	g := f.g
	top := g.cfg.Topology()
	clear(f.groups)
	f.groups, f.alive = f.groups[:0], f.alive[:0]
	var own *group
	for _, i := range todo {
		doubt := f.b.Results[i].Status == unkai.InDoubt
		retry := round > 0 || f.b.Results[i].Status != unkai.Unanswered
		if retry && f.overtaken(i) {
			if f.b.Results[i].Status == unkai.Unanswered { // it missed its deadline; see take
				f.b.Results[i] = unkai.Result{Status: unkai.Failed, Err: coordinator.ErrRequestExpired}
			}
			continue
		}
		at := g.target(top, &f.b.Ops[i], f.tried[i], f.reads, f.judge)
		if at == 0 && f.lagging(i, round) {
			delete(f.tried, i)
			rest = append(rest, i)
			continue
		}
		if f.isFullEverywhere(top, i, at) {
			continue
		}
		alone := lonely(f.b.Results[i])
		if at == 0 || (alone || doubt) && at != g.cfg.Self && !f.judge(at) || round > maxRounds || round > 0 && later(time.Now(), f.hold).After(f.until) {
			if !alone && (f.b.Results[i].Status == unkai.Unanswered || wandering(f.b.Results[i])) {
				f.b.Results[i] = unkai.Result{Status: unkai.Failed, Err: errNowhere}
			}
			continue
		}
		k := slices.IndexFunc(f.groups, func(gr *group) bool { return gr.to == at })
		if k < 0 {
			k = len(f.groups)
			f.groups = append(f.groups, f.group(at))
		}
		f.groups[k].ops = append(f.groups[k].ops, i)
		if retry {
			f.repeatReads(f.groups[k], i, todo)
		}
	}
	if !f.hold.IsZero() && len(f.groups) > 0 {
		time.Sleep(time.Until(f.hold))
	}
	lags := len(rest) > 0
	waiting := 0
	for _, gr := range f.groups {
		slices.Sort(gr.ops) // repeatReads appends out of order
		if gr.to == g.cfg.Self {
			own = gr
			continue
		}
		g.sent.Add(int64(len(gr.ops)))
		gr.first = gr.ops[0]
		gr.send()
		waiting++
	}
	if own != nil {
		rest = append(rest, own.doHere()...)
	}
	for waiting > 0 {
		gr := <-f.ended
		f.latest = gr
		more, again := gr.gather()
		rest = append(rest, again...)
		if more {
			gr.send()
			continue
		}
		waiting--
	}
	if lags {
		f.pause()
	}
	slices.Sort(rest)
	return rest
}

// doHere runs a group's operations at this node's coordinator, and returns
// those that another one has to run.
func (gr *group) doHere() (rest []int) {
	f, b, top := gr.fan, &gr.local, gr.fan.g.cfg.Topology()
	for _, i := range gr.ops {
		op := b.Add()
		*op = f.b.Ops[i]
		op.Attempt = f.attempt(top, i)
	}
	for len(b.Results) < len(b.Ops) {
		f.g.cfg.Local.Do(b)
	}
	for k, i := range gr.ops {
		if f.take(i, gr.to, b.Results[k]) {
			rest = append(rest, i)
		}
	}
	return rest
}

// own moves a result's values into the batch's memory.
func (f *fan) own(i int) {
	r := &f.b.Results[i]
	r.Item.Value = f.b.Keep(r.Item.Value)
	for i := range r.Siblings {
		r.Siblings[i].Value = f.b.Keep(r.Siblings[i].Value)
	}
}

// send asks the group's node for what has no result yet.
func (gr *group) send() {
	gr.Kind, gr.Done = peer.MsgOperations, gr
	gr.Body, gr.sent = append(gr.Body[:0], wireVersion), time.Now()
	gr.Timeout = max(gr.fan.until.Sub(gr.sent), time.Millisecond)
	top := gr.fan.g.cfg.Topology()
	var deadline moment
	gr.stale = time.Time{}
	for _, i := range gr.ops {
		op := &gr.fan.b.Ops[i]
		if len(op.Beside) > 0 && !top.IsEventual(op.Key) { // it keeps one value
			one := *op
			one.Beside, op = nil, &one
		}
		if !soon(top, op) {
			gr.Body = appendOp(gr.Body, op, false, 0)
			continue
		}
		if gr.stale.IsZero() {
			deadline, gr.stale = gr.fan.g.clockOf(gr.to).deadline(gr.sent)
		}
		attempt := *op
		attempt.Attempt = gr.fan.attempt(top, i)
		gr.Body = appendOp(gr.Body, &attempt, true, deadline)
	}
	gr.fan.g.cfg.Network.Call(gr.to, &gr.Call)
}

// gather takes the results of an answer. It reports whether the node has to be
// asked for more, and which operations another node has to be asked for.
func (gr *group) gather() (more bool, again []int) {
	f := gr.fan
	if gr.Err != nil {
		return false, f.lost(gr)
	}
	r := wire.NewReader(gr.Reply)
	if r.U8() != wireVersion {
		r.Fail()
	}
	done, told := 0, moment(0)
	for r.Len() > 0 && done < len(gr.ops) {
		i := gr.ops[done]
		var res unkai.Result
		m := readResult(r, &res)
		if r.Failed() {
			break
		}
		told = cmp.Or(m, told)
		if f.take(i, gr.to, res) {
			again = append(again, i)
		}
		done++
	}
	if told != 0 {
		f.g.clockOf(gr.to).observe(told, gr.sent)
	}
	gr.ops = slices.Delete(gr.ops, 0, done)
	if r.Failed() || done == 0 {
		gr.Err = wire.ErrMalformed
		return false, append(again, f.lost(gr)...)
	}
	return len(gr.ops) > 0, again
}

// lost settles the operations of a group whose node gave no answer: what was certainly not
// done, or can be done again, is brought to another one. What a node has said of one counts
// for more than that the next is not there.
func (f *fan) lost(gr *group) (again []int) {
	sent, err := peer.MayHaveExecuted(gr.Err), fmt.Errorf("node %v: %w", gr.to, gr.Err)
	if sent && !gr.stale.IsZero() {
		f.hold = later(f.hold, gr.stale.Add(replica.ExtraTimeout(len(gr.Body))))
	}
	f.extendForFailover(gr)
	for _, i := range gr.ops {
		if sent && !command.IsReadOnly(&f.b.Ops[i]) {
			if f.take(i, gr.to, unkai.Result{Status: unkai.InDoubt, Err: err}) {
				again = append(again, i)
			}
			continue
		}
		if _, doubt := f.doubts[i]; !doubt && !wandering(f.b.Results[i]) {
			f.b.Results[i] = unkai.Result{Status: unkai.Failed, Err: err}
		}
		f.again(i, gr.to)
		again = append(again, i)
	}
	return again
}
