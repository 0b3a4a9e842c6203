package round_test

import (
	"errors"
	"math/bits"

	"unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/core/round"
)

// This file holds the operations of a round. Package command applies them, and round.Effect classifies them, as in the
// coordinator. Only the check of a history uses the specification in model_history_test.go.

// task is one operation of a round.
type task struct {
	result   result
	position int8 // In the history; -1 for the copier
	kind     opKind
	id       uint8
	state    round.OpState
	// isWaiting is false once the client has abandoned the operation, and for an unused element.
	isWaiting bool
}

// fullNamespace refuses every write that needs more space.
type fullNamespace struct{}

var errNoSpace = errors.New("the namespace is full")

func (fullNamespace) MaxExpiry([]byte) int64        { return 0 }
func (fullNamespace) AdmitGrowth([]byte, int) error { return errNoSpace }
func (fullNamespace) IsEvictable([]byte) bool       { return false }

// maxValueLen is the length of the longest value. A real value has one byte for each operation ID.
const maxValueLen = 16

// realOps holds the real operation of each kind and ID.
var realOps = func() (ops [128]*[unread]kv.Op) {
	for _, kind := range []opKind{opAppend, opSet, opRefusedSet, opAdd, opDelete, opTouch, opRead} {
		ops[kind] = new([unread]kv.Op)
		for id := range unread {
			ops[kind][id] = kind.realOp(id)
		}
	}
	return ops
}()

func (k opKind) realOp(id value) kv.Op {
	switch k {
	case opAppend:
		return kv.Op{Kind: kv.Append, Vivify: true, Value: id.encode()}
	case opSet:
		return kv.Op{Kind: kv.Set, Value: id.encode()}
	case opRefusedSet:
		return kv.Op{Kind: kv.Set, Value: make([]byte, maxValueLen), Limits: fullNamespace{}}
	case opAdd:
		return kv.Op{Kind: kv.Add, Value: id.encode()}
	case opDelete:
		return kv.Op{Kind: kv.Delete}
	case opTouch:
		return kv.Op{Kind: kv.Touch, Expiry: int64(id)} // The model's clock stays at 0
	}
	return kv.Op{Kind: kv.Get}
}

func (t *task) op() *kv.Op { return &realOps[t.kind][t.id] }

func (v value) length() int { return (bits.Len64(uint64(v)) + 3) / 4 }

func (v value) encode() []byte {
	if v == unread {
		return nil
	}
	encoded := make([]byte, v.length())
	for i := len(encoded) - 1; i >= 0; i-- {
		encoded[i] = byte(v & 0xf)
		v >>= 4
	}
	return encoded
}

func decodeItem(it *kv.Item) item {
	decoded := item{ttl: value(it.Expiry), cas: it.CAS}
	for _, id := range it.Value {
		decoded.value = decoded.value<<4 | value(id)
	}
	if it.Exists() && len(it.Value) == 0 {
		decoded.value = unread
	}
	return decoded
}

// decodeResult returns what the specification states about a real result.
func (k opKind) decodeResult(res *kv.Result) result {
	it := decodeItem(&res.Item)
	switch k {
	case opAppend, opSet:
		return result{value: it.value, cas: it.cas}
	case opRead:
		return it.read()
	case opAdd:
		return result{hadItem: res.Status == kv.NotStored}
	}
	return result{hadItem: res.Status == kv.OK}
}

// apply executes round.Apply.
func (a *actor) apply() {
	base := a.loadBase()
	it := kv.Item{Value: base.value.encode(), Expiry: int64(base.ttl), CAS: base.cas}
	var effect round.Effect
	effect.Start(&a.round, &it, base.value.length())
	count := 0
	for i := range a.tasks {
		t := &a.tasks[i]
		if !t.isWaiting {
			continue
		}
		var res kv.Result
		env := command.Env{CAS: a.round.Unique(count), MaxValueLen: maxValueLen}
		change, _ := env.ApplyInPlace(&it, t.op(), &res, nil)
		effect.Record(&t.state, t.op(), &res, change, it.Exists())
		t.result = t.kind.decodeResult(&res)
		count++
	}
	effect.Grows = base.cas == 0 || len(it.Value) > base.value.length()
	a.proposal = decodeItem(&it)
	a.round.OnEffect(&effect)
}

// save executes round.Save.
func (a *actor) save() {
	attempt := a.round.Attempt()
	for i := range a.tasks {
		a.saved[attempt][i] = a.tasks[i].result
	}
	a.savedCount = attempt + 1
	a.round.OnSaved()
}

// restore executes round.Restore.
func (a *actor) restore() {
	a.proposal = a.loadBase()
	for i := range a.tasks {
		if t := &a.tasks[i]; t.isWaiting && a.round.Restores(t.state) {
			t.result = a.saved[a.round.Attempt()][i]
		}
	}
	a.round.OnRestored()
}

func (a *actor) countTasks() (count int) {
	for i := range a.tasks {
		if a.tasks[i].isWaiting {
			count++
		}
	}
	return count
}

func (a *actor) needsValue() bool {
	for i := range a.tasks {
		if t := &a.tasks[i]; t.isWaiting && command.NeedsValue(t.op()) {
			return true
		}
	}
	return false
}

// abandon ends a client's wait for one operation of a round, which continues with the others.
func (w *world) abandon(a *actor, t *task) {
	outcome := notApplied
	if a.round.MayTakeEffect() && t.state.IsModified() {
		outcome = inDoubt
	}
	w.history.finish(int(t.position), outcome, result{})
	*t = task{}
}

// reportOutcomes ends the operations of a finished round. Those that have succeeded must take effect in order, because
// they may be from one connection.
func (w *world) reportOutcomes(a *actor) {
	var earlier positions
	for i := range a.tasks {
		t := &a.tasks[i]
		if !t.isWaiting {
			continue
		}
		switch position := int(t.position); a.round.OutcomeOf(t.state) {
		case round.Succeeded:
			w.history.finish(position, succeeded, t.result)
			w.history.ops[position].after |= earlier
			earlier |= 1 << position
		case round.InDoubt:
			w.history.finish(position, inDoubt, result{})
		case round.NotApplied, round.Split:
			w.history.finish(position, notApplied, result{})
		}
	}
}
