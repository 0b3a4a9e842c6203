package coordinator

import (
	"cmp"
	"sync/atomic"

	"unkai"
	"unkai/internal/core/command"
	"unkai/internal/core/invariants"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// dequeueTasks moves queued tasks to r.serving, up to the round's limit.
func (c *Coordinator) dequeueTasks(r *round) {
	limit := r.taskLimit
	limit = cmp.Or(limit, maxTasksPerRound)
	s := c.stripeFor(r.hash)
	s.Lock()
	defer s.Unlock()
	r.serving = r.queueHead
	last := (*task)(nil)
	for t, n := r.queueHead, 0; t != nil && n < limit; t, n = t.next, n+1 {
		atomic.StoreUint32(&t.state, taskApplying)
		last = t
	}
	if last == nil || last.next == nil {
		r.queueHead, r.queueTail = nil, nil
		r.taskLimit = 0
	} else {
		r.queueHead, last.next = last.next, nil
	}
}

// markInFlight marks the tasks as waiting for replicas, which lets their batches abandon them. It
// is safe to call after sending: the replicas have copied what they need, and this goroutine
// handles their responses.
func (r *round) markInFlight() {
	for t := r.serving; t != nil; t = t.next {
		atomic.CompareAndSwapUint32(&t.state, taskApplying, taskInFlight) // An abandoned task stays abandoned
	}
}

func (r *round) countTasks() (n uint64) {
	for t := r.serving; t != nil; t = t.next {
		n++
	}
	return n
}

// isBlindWrite reports whether the round's first operation has overwritten the item without depending
// on it. A set that a limit has refused leaves the local item, which may be stale.
func (r *round) isBlindWrite() bool {
	return r.serving != nil && command.IsBlindWrite(r.serving.op) && r.serving.result.Status == unkai.OK
}

// applyTasks applies the round's tasks to found in order, writes their results and sets r.item. It
// reports whether the item changed. The results are valid only once r.item is chosen or, if nothing
// changed, once found is known to be chosen.
func (c *Coordinator) applyTasks(w *worker, r *round, found *store.ReadResult) (changed bool) {
	var item unkai.Item
	flushed := loadVisibleItem(&item, r.top, r.key, &found.Record)
	fetched, accessed := found.Fetched, found.LastAccess
	keepsValue := item.Exists() // item has the value of found, which may be omitted
	n := r.countTasks()
	if n > 1 {
		r.appliedAt = Uptime()
	}
	p := &r.proposer
	inDoubt, ballot := p.IsInDoubt(), p.Ballot
	if p.BaseCAS, p.CAS = item.CAS, 0; !IsGeneratedCAS(r.top, item.CAS) {
		p.BaseCAS = 0
	}
	unique := unkai.MakeBallot(ballot.Counter()-n, ballot.Seat()) // Each task gets the next unique, up to ballot
	free := 0                                                     // Index of the scratch buffer that item does not alias
	for t := r.serving; t != nil; t = t.next {
		if invariants.Enabled && atomic.LoadUint32(&t.state) != taskApplying {
			invariants.Fail("the round of key %q accesses a task that its batch may have abandoned", r.key)
		}
		unique = unkai.MakeBallot(unique.Counter()+1, ballot.Seat())
		env := command.Env{Now: r.now, CAS: uint64(unique), MaxValueLen: c.cfg.MaxValue}
		env.RecordsDeletes = r.top.DataLoss.RecordsDeletes(r.call.Bucket)
		if t.op.UnlessDeleted {
			env.ChangedSinceLoss = changed || r.top.IsChangedSinceLoss(r.key, found.Record.Epoch)
		}
		if keepsValue {
			env.UnseenBytes = found.ValueLen - len(item.Value)
		}
		oldCAS, existed := item.CAS, item.Exists()
		var effect command.Effect
		if t.op.Kind == command.Run {
			effect, r.scratch[free] = env.ApplyProgram(c.cfg.Programs, &item, t.op, t.result, r.scratch[free][:0])
			c.limitApplyTime(r, t)
		} else {
			effect, r.scratch[free] = env.ApplyInPlace(&item, t.op, t.result, r.scratch[free][:0])
		}
		keepsValue = keepsValue && item.Exists() && effect.KeepsValue(t.op)
		t.result.Flushed = flushed
		t.modified = effect.Changed || inDoubt && t.modified
		switch {
		case t.result.Created:
		case t.hasSavedAccess:
			t.result.Fetched, t.result.Accessed = t.fetched, t.accessed
		default:
			t.result.Fetched, t.result.Accessed = fetched, accessed
		}
		t.result.HasKnownValue = keepsValue && t.result.Status == unkai.OK && t.knowsValueOf(found)
		t.copyResultValue(w)
		if effect.Changed {
			if existed && !item.Exists() && t.op.Kind != unkai.Delete && !effect.Replaced {
				c.counters.expired.Add(1)
			}
			switch {
			case item.CAS == uint64(unique) || !item.Exists():
				p.CAS = uint64(unique)
			case item.CAS != oldCAS: // The client chose the unique, so it may repeat an old one
				p.CAS = 0
			}
			changed, flushed = true, false
			if len(r.scratch[free]) > 0 {
				free = 1 - free
			}
		}
		if effect.Replaced {
			fetched, accessed = false, 0
		}
		if a := store.AccessTimeOf(t.op, r.now); a != store.NoAccess && t.result.Status == unkai.OK {
			fetched, accessed = true, uint32(a)
		}
	}
	r.item, r.fetched, r.accessed = item, fetched, accessed
	r.valueOf = replica.Version{}
	if keepsValue {
		r.omitKeptValue(found, changed)
		w.valueBytes = max(w.valueBytes, found.ValueLen) // A replica may still need it
	}
	r.storesValue = changed && item.Exists()
	r.keepsValue = keepsValue
	w.valueBytes = max(w.valueBytes, len(item.Value)) // The value may be much larger than the request
	if changed && n > 1 {
		c.counters.shared.Add(int64(n - 1))
	}
	return changed
}

// copyResultValue copies the value of a Get out of the round's buffers, into the batch if the task
// belongs to the leader and into new memory otherwise. It clears the value of any other result.
func (t *task) copyResultValue(leader *worker) {
	v := t.result.Item.Value
	t.result.Item.Value = nil
	switch {
	case t.op.Kind == command.Run: // The output has its own memory
		t.result.Item.Value = v
	case t.op.Kind != unkai.Get || t.op.NoValue || t.result.HasKnownValue || len(v) == 0:
	case !t.chargeValue(len(v)) && !t.result.Won: // Another read would not win
		*t.result = DeferredResult(len(v))
	case t.worker == leader:
		b := leader.batch
		start := len(b.Values)
		b.Values = append(b.Values, v...)
		t.result.Item.Value = b.Values[start:len(b.Values):len(b.Values)]
	default:
		t.result.Item.Value = append([]byte(nil), v...)
	}
}
