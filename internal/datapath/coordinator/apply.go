package coordinator

import (
	"bytes"
	"sync/atomic"

	"unkai/internal/core/command"
	"unkai/internal/core/groupcmd"
	"unkai/internal/core/invariants"
	"unkai/internal/core/kv"
	"unkai/internal/core/patch"
	"unkai/internal/core/round"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// A round serves several tasks, but proposes one item. This file computes that item. The key's driver calls apply
// after the round has selected a base. If the round later selects another base, it may apply the same tasks again.
//
// apply runs the tasks in order and writes their results. A round.Effect classifies them, and the round chooses its
// next step from that. A task is a plain command, a program, or an operation on a group.
//
// The base may lack its value if no task needs it, as for a touch. base.ValueLen still has the stored length.

// application is the state of one Apply, between two tasks.
type application struct {
	base *store.ReadResult
	// item, fetched and accessed are the key's state after the tasks so far.
	proposal
	effect round.Effect
	// isFlushed means that the key is absent because of a flush.
	isFlushed bool
	// addsData means that a task has done more than remove data or change TTLs.
	addsData bool
	// freeBuffer is the index of the scratch buffer that item does not alias.
	freeBuffer int
}

// apply applies the round's tasks to its base in order. It writes their results, and sets d.proposal.
// It returns true, which makes runDriver continue with the next action.
func (c *Coordinator) apply(w *worker, d *driver) bool {
	if d.serving == nil { // All tasks have timed out
		return d.abort(nil)
	}
	a := application{base: d.loadBase()}
	a.isFlushed = loadVisibleItem(&a.item, &d.state.View().Visibility, &a.base.Record)
	a.fetched = a.base.Fetched
	a.accessed = a.base.LastAccess
	a.effect.Start(&d.state, &a.item, a.base.ValueLen)
	if d.serving.next != nil {
		d.appliedAt = Uptime() // For limitApplyTime and planDelay, which ignore a round with one task
	}
	d.expired = 0
	count := 0
	for t := d.serving; t != nil; t = t.next {
		c.applyTask(w, d, &a, t, d.state.Unique(count))
		count++
	}

	effect := &a.effect
	effect.Grows = a.base.Record.Kind() != store.KindItem || len(a.item.Value) > a.base.ValueLen
	effect.OnlyRemoves = !effect.Grows && !a.addsData
	// valueBytes extends the batch's timeout. The value may be much larger than the request.
	w.valueBytes = max(w.valueBytes, len(a.item.Value))
	if effect.KeepsValue() {
		w.valueBytes = max(w.valueBytes, a.base.ValueLen) // A replica may still need it
	}
	if effect.IsChanged() && count > 1 {
		c.counters.shared.Add(int64(count - 1))
	}
	d.proposal = a.proposal
	// A new value may be sent as a patch of the base's value. MaxLen is 0 if it is too short for that to be worthwhile.
	if patch.MaxLen(a.item.Value) > 0 && !effect.KeepsValue() {
		d.findPatch(a.base)
	}
	d.state.OnEffect(effect)
	return true
}

// loadBase returns the record that round.Round.Base selects.
func (d *driver) loadBase() *store.ReadResult {
	local := &d.call.Found
	member := d.state.Base()
	if member == round.LocalBase {
		return local
	}
	call := &d.lastPhase.requests[member].Call
	if call.IsValueOmitted() {
		if invariants.Enabled && replica.ItemVersion(&call.Found) != replica.ItemVersion(local) {
			invariants.Fail("a promise for key %q omits a value that the round needs", d.key)
		}
		call.Found.Record.Item.Value = local.Record.Item.Value
	}
	return &call.Found
}

// applyTask applies one task, whose new item gets the given CAS unique.
func (c *Coordinator) applyTask(w *worker, d *driver, a *application, t *task, unique uint64) {
	if invariants.Enabled && atomic.LoadUint32(&t.state) != taskApplying {
		invariants.Fail("the round of key %q accesses a task that its batch may have abandoned", d.key)
	}
	top := d.state.View().Topology()
	env := command.Env{Now: d.place.now, CAS: unique, MaxValueLen: c.cfg.MaxValue, Budget: t}
	// After a bucket has lost data, the merge of a backup must not restore a key that was deleted since. Even the
	// delete of an absent key then leaves a tombstone, which makes an Add with UnlessDeleted miss.
	env.RecordsDeletes = top.DataLoss.RecordsDeletes(d.place.bucket)
	if t.op.UnlessDeleted {
		env.ChangedSinceLoss = a.effect.IsChanged() || top.IsChangedSinceLoss(d.key, a.base.Record.Epoch)
	}
	// If the base was read without its value, the namespace's size limit must still count the bytes that op replaces.
	if a.effect.KeepsValue() {
		env.UnseenBytes = a.base.ValueLen - len(a.item.Value)
	}
	existed := a.item.Exists()
	oldValue, oldExpiry := a.item.Value, a.item.Expiry
	buffer := &d.scratch[a.freeBuffer]
	var effect command.Effect
	keepsMemberValues := false
	switch {
	case t.promised == nil && groupcmd.Handles(top, t.op): // EnsureReplicated sets promised, and copies any record
		group := c.applyToGroup(d, a, t, env)
		effect, keepsMemberValues = group.Effect, group.KeepsMemberValues
	case t.op.Kind == kv.Program:
		effect, *buffer = env.ApplyProgram(c.cfg.Programs, &a.item, t.op, t.result, (*buffer)[:0])
	default:
		effect, *buffer = env.ApplyInPlace(&a.item, t.op, t.result, (*buffer)[:0])
	}
	if t.op.Kind == kv.Program || t.op.UsesGroup() {
		c.limitApplyTime(d, t) // It may requeue the remaining tasks for a later round
	}
	a.effect.Record(&t.opState, t.op, t.result, effect, a.item.Exists())
	if !effect.KeepsValue(t.op) && !keepsMemberValues {
		a.recordNewValue(t.op, oldValue, oldExpiry)
	}
	a.completeResult(t)
	t.copyResultValue(w)
	if effect.Changed {
		hasExpired := existed && !a.item.Exists() && t.op.Kind != kv.Delete && !effect.Replaced
		if hasExpired {
			d.expired++
		}
		a.isFlushed = false
		if len(*buffer) > 0 { // The item may now alias this buffer, so the next task must use the other one
			a.freeBuffer = 1 - a.freeBuffer
		}
	}
	a.recordAccess(t, effect, d.place.now)
}

// applyToGroup applies a task in a namespace with hash tags, or one whose sender assumes such a namespace.
func (c *Coordinator) applyToGroup(d *driver, a *application, t *task, inputs command.Env) (effect groupcmd.Effect) {
	top := d.state.View().Topology()
	env := groupcmd.Env{Env: inputs, Topology: top, Programs: c.cfg.Programs}
	if env.RecordsDeletes {
		env.ChangedSinceLoss = a.effect.IsChanged() || top.IsChangedSinceLoss(d.key, a.base.Record.Epoch)
	}
	oldSize := len(a.item.Value)
	buffer := &d.scratch[a.freeBuffer]
	record := a.item // It escapes, and must not move a to the heap for other keys
	effect, *buffer = env.Apply(&record, t.op, t.result, (*buffer)[:0])
	a.item = record
	if effect.Changed && c.cfg.OnGroupSize != nil {
		c.cfg.OnGroupSize(d.key, d.hash, oldSize, len(a.item.Value))
	}
	return effect
}

// recordNewValue records whether op, which has replaced the item, has added data. Programs such as HDEL and
// EXPIRE store a whole value, so only the result shows what they did. Any other operation is an overwrite,
// whatever its value. Overwrites would use up the space that a full disk reserves for deletes.
func (a *application) recordNewValue(op *kv.Op, oldValue []byte, oldExpiry int64) {
	if op.Kind != kv.Program {
		a.addsData = true
		return
	}
	isShorter := len(a.item.Value) < len(oldValue)
	changesOnlyTTL := a.item.Expiry != oldExpiry && bytes.Equal(a.item.Value, oldValue)
	if !isShorter && !changesOnlyTTL {
		a.addsData = true
	}
}

// completeResult adds what package command does not know to a task's result.
func (a *application) completeResult(t *task) {
	res := t.result
	res.Flushed = a.isFlushed
	switch {
	case res.Created: // The operation has created the item (Op.Vivify), so it has no earlier access
	case t.hasSavedAccess: // The task first tried a read without a round, which may have recorded its own access
		res.Fetched = t.fetched
		res.Accessed = t.accessed
	default:
		res.Fetched = a.fetched
		res.Accessed = a.accessed
	}
	// The result omits a value that the task's router already has.
	res.HasKnownValue = a.effect.KeepsValue() && res.Status == kv.OK && t.knowsValueOf(a.base)
}

func (a *application) recordAccess(t *task, effect command.Effect, now int64) {
	if effect.Replaced {
		a.fetched = false
		a.accessed = 0
	}
	if at := store.AccessTimeOf(t.op, now); at != store.NoAccess && t.result.Status == kv.OK {
		a.fetched = true
		a.accessed = uint32(at)
	}
}

// copyResultValue copies the value of a Get out of the round's buffers. Values for the leader's own batch go into
// that batch, and those for other batches into new memory. A program keeps its output, and any other result has its
// value cleared.
// If the value exceeds the batch's memory budget (Cover), the Get is deferred, provided that the router can safely
// repeat it (mayDeferLate).
func (t *task) copyResultValue(leader *worker) {
	v := t.result.Item.Value
	t.result.Item.Value = nil
	switch {
	case t.op.Kind == kv.Program: // The output has its own memory
		t.result.Item.Value = v
	case t.op.Kind != kv.Get || t.op.NoValue || t.result.HasKnownValue || len(v) == 0:
	case !t.Cover(len(v)) && t.mayDeferLate():
		*t.result = DeferredResult(len(v))
	case t.worker == leader:
		t.result.Item.Value = leader.batch.Keep(v)
	default:
		t.result.Item.Value = bytes.Clone(v)
	}
}
