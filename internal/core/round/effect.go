package round

import (
	"unkai/internal/core/command"
	"unkai/internal/core/kv"
)

// This file classifies the operations of a round. The driver executes an Apply in three steps:
//
//  1. It calls [Effect.Start] with the item of the base.
//  2. It applies each operation to that item in order, and passes the result to [Effect.Record].
//  3. It calls [Round.OnEffect], which selects the next action.

// Operations describes the operations of a round.
type Operations struct {
	// Count is at most kv.Stride, because each operation needs a counter for its CAS unique.
	Count int
	// Replicates means that the chosen value must also reach the local replica and the joining set.
	Replicates bool
}

// OpState is what a round remembers of one operation. The driver stores it with the operation, so that it can
// remove an operation without notifying the round. The zero value is an operation that has not been applied.
type OpState struct {
	isModified bool
	// These describe the last Apply before the round was in doubt, which has produced its first attempt.
	// isIndependent means that the operation was a blind write or followed one, so its result ignores the base.
	isIndependent, isPlainRead bool
}

// IsModified reports whether the operation has changed the item, in the last Apply or since the first attempt.
// Any other operation has no effect, whatever becomes of the round.
func (s OpState) IsModified() bool { return s.isModified }

// Effect describes what the operations of one Apply have done to their base.
type Effect struct {
	// Grows means that the item needs more space than its base. The driver sets it and OnlyRemoves. Safety depends
	// on neither.
	Grows bool
	// OnlyRemoves means that the operations have only removed data or changed TTLs, also within a group. A Redis
	// program that shortens the value counts as a removal.
	OnlyRemoves bool

	isChanged bool
	// hasWrite means that an operation other than a read has changed the item. A read can remove an expired one.
	hasWrite bool
	// hasItem means that the key exists after the operations.
	hasItem    bool
	keepsValue bool
	// lacksValue means that the driver has not read the value of the base.
	lacksValue bool

	// A blind write overwrites the item without depending on it. isOverwritten means that an operation was one.
	isOverwritten bool
	// readsBase means that an operation other than a blind write has run on the base.
	readsBase bool

	isInDoubt bool
	// hasDependentWrite, in doubt, means that an operation was neither independent nor a plain read (OpState).
	hasDependentWrite bool
}

// Start prepares a zero Effect for an Apply of round r. item is what clients see of the base. valueLen is the length
// of its stored value, which item may omit.
func (e *Effect) Start(r *Round, item *kv.Item, valueLen int) {
	e.keepsValue = item.Exists()
	e.lacksValue = len(item.Value) < valueLen
	e.isInDoubt = r.IsInDoubt()
}

// Record adds the next operation, which has returned res and has made change. hasItem means that the key exists
// after it.
func (e *Effect) Record(state *OpState, op *kv.Op, res *kv.Result, change command.Effect, hasItem bool) {
	// A set that a limit has refused leaves the item of the base.
	if command.IsBlindWrite(op) && res.Status == kv.OK {
		e.isOverwritten = true
	} else if !e.isOverwritten {
		e.readsBase = true
	}
	e.hasItem = hasItem
	if !hasItem || !change.KeepsValue(op) {
		e.keepsValue = false
	}
	isReadOnly := command.IsReadOnly(op)
	if change.Changed {
		e.isChanged = true
		e.hasWrite = e.hasWrite || !isReadOnly
	}
	if e.isInDoubt {
		state.isModified = state.isModified || change.Changed // An attempt may still take effect
		e.hasDependentWrite = e.hasDependentWrite || (!state.isIndependent && !state.isPlainRead)
		return
	}
	state.isModified = change.Changed
	state.isIndependent = e.isOverwritten
	state.isPlainRead = isReadOnly && !res.Won // A get that wins the right to recache marks the item
}

// IsChanged reports whether the results are valid only once the new item is chosen.
func (e *Effect) IsChanged() bool { return e.isChanged }

// KeepsValue reports whether the item has the value of its base, and differs at most in metadata such as the TTL.
func (e *Effect) KeepsValue() bool { return e.keepsValue }

// isBlind reports whether neither the item nor any result depends on the base. In an increment followed by a set,
// only the item is independent.
func (e *Effect) isBlind() bool { return e.isOverwritten && !e.readsBase }

// storesValue reports whether the round writes an item, as opposed to a tombstone or an unchanged record.
func (e *Effect) storesValue() bool { return e.isChanged && e.hasItem }

// storesNewValue reports whether the round writes a value, and is neither a touch nor a removal.
func (e *Effect) storesNewValue() bool { return e.storesValue() && !e.keepsValue && !e.OnlyRemoves }
