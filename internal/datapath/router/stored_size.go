package router

import (
	"unkai"
	"unkai/internal/core/command"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
)

// A coordinator can defer a plain read of a strong key after it has found the value. That is too late for
// an operation that changes its item or precedes a write of its key, and for an always-writable key, whose
// records are merged. The dispatcher therefore compares their quotas with the local records first.

// findOversized returns the sizes of those operations that exceed their quotas, by index. The later
// operations on their keys are included, so that they stay in order.
func (d *Dispatcher) findOversized(ops []unkai.Op) (sizes map[int]int) {
	budget := int(coordinator.SumQuotas(ops))
	if budget == 0 {
		return nil
	}
	top := d.Topology()
	// A slot stands for all keys with the same low byte of the hash.
	slotOf := func(op *unkai.Op) uint8 {
		top.Locate(op)
		return uint8(op.Placement.Hash)
	}
	var writesEnd [256]uint16 // Per slot: 1 + the index of its last write. A collision costs only a lookup.
	hasWrites := false
	for i := range ops {
		if !command.IsReadOnly(&ops[i]) {
			writesEnd[slotOf(&ops[i])] = uint16(i + 1)
			hasWrites = true
		}
	}
	// A tight budget means that the sender lacks memory, so the sizes of plain reads are checked first too.
	isTight := budget < replica.TightBudget
	if !hasWrites && !isTight && !top.HasEventualKeys() {
		return nil
	}
	var keys map[string]bool // Of the operations in sizes
	var written [256]int32   // The largest value so far by slot, which a later operation may read
	for i := range ops {
		op := &ops[i]
		slot := slotOf(op)
		followsOversized := keys[string(op.Key)]
		writesOrPrecedesWrite := i < int(writesEnd[slot])
		// mustComplete means that the coordinator cannot defer the operation once it has started.
		mustComplete := op.Quota > 0 && (followsOversized || writesOrPrecedesWrite || top.Locate(op).IsEventual)
		size := 0
		if mustComplete || (isTight && op.Quota > 0) {
			size = max(d.StoredSize(op.Key), int(written[slot]))
		}
		if op.Kind != unkai.Program { // A Program's Value holds Redis commands or scripts, not the new value
			written[slot] = max(written[slot], int32(len(op.Value)))
		}
		if !followsOversized && size <= budget {
			budget -= size
			if mustComplete {
				op.Quota = 0 // No limit, so the coordinator does not defer it
			}
			continue
		}
		if sizes == nil {
			sizes = map[int]int{}
			keys = map[string]bool{}
		}
		sizes[i] = size
		keys[string(op.Key)] = true
	}
	return sizes
}

// doExcept defers the pending operations that findOversized has returned, and runs all others.
func (d *Dispatcher) doExcept(b *unkai.Batch, sizes map[int]int) {
	ops := b.Ops[len(b.Results):]
	rest := unkai.Batch{Values: b.Values}
	for i := range ops {
		if _, isOversized := sizes[i]; !isOversized {
			rest.Ops = append(rest.Ops, ops[i])
		}
	}
	for len(rest.Results) < len(rest.Ops) {
		d.doAndRecord(&rest)
	}
	b.Values = rest.Values
	for i := range ops {
		if size, isOversized := sizes[i]; isOversized {
			b.Results = append(b.Results, coordinator.DeferredResult(size))
		} else {
			b.Results = append(b.Results, rest.Results[0])
			rest.Results = rest.Results[1:]
		}
	}
}
