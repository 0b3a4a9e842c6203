package admission

import (
	"iter"

	"unkai"
	"unkai/internal/core/command"
)

const (
	// largeValue is the size from which a value's bytes matter. It is also the size of one unit of work.
	largeValue = 8 << 10
	// heavyValue is the size from which a single request is heavy.
	heavyValue = 256 << 10
)

// cost is what some operations hold while they run. Its three counters share one word, so that one
// atomic instruction admits a request.
type cost uint64

const costBits = 21

func newCost(ops, reads, largeBytes int64) cost {
	return cost(ops | reads<<costBits | largeBytes>>10<<(2*costBits))
}

func (c cost) ops() int64   { return int64(c & (1<<costBits - 1)) }
func (c cost) reads() int64 { return int64(c >> costBits & (1<<costBits - 1)) }

// writeBytes returns the size of the large values that the operations write.
func (c cost) writeBytes() int64 { return int64(c>>(2*costBits)) << 10 }

// units returns the work, in small operations.
func (c cost) units() int64 { return c.ops() + c.writeBytes()/largeValue }

func costOf(op *unkai.Op) cost {
	var reads, largeBytes int64
	if op.Kind == unkai.Get && !op.NoValue || op.Kind == unkai.Append || op.Kind == unkai.Prepend || op.Kind == command.Run {
		reads = 1
	}
	if len(op.Value) >= largeValue {
		largeBytes = int64(len(op.Value))
	}
	if op.Kind == command.Run && op.Delta > 0 {
		largeBytes = max(largeBytes, int64(command.Allowance(op)))
	}
	return newCost(1, reads, largeBytes)
}

// unboundedReads returns the operations that may load a value beyond their quota. A read cannot be
// repeated if it or a later operation changes its item. An always-writable read loads whole records.
func (g *Gate) unboundedReads(ops []unkai.Op) iter.Seq[*unkai.Op] {
	return func(yield func(*unkai.Op) bool) {
		writesEnd := 0
		for i := len(ops) - 1; i >= 0; i-- {
			op := &ops[i]
			if writesEnd == 0 && !command.IsReadOnly(op) {
				writesEnd = i + 1
			}
			if costOf(op).reads() == 0 {
				continue
			}
			isWritten := i < writesEnd && command.WritesKey(ops[i:writesEnd], op.Key)
			if (isWritten || g.cfg.IsEventual(op.Key)) && !yield(op) {
				return
			}
		}
	}
}

func (g *Gate) hasUnboundedRead(ops []unkai.Op) bool {
	for range g.unboundedReads(ops) {
		return true
	}
	return false
}

// maxSliceOps keeps the counters of a cost from overflowing.
const maxSliceOps = 4096

// cutSlice returns the cost of the first operations that fit into the limits, and at least of one.
func cutSlice(ops []unkai.Op, maxUnits, maxReads, maxBytes int64) (sum cost) {
	for i := range min(len(ops), maxSliceOps) {
		next := sum + costOf(&ops[i])
		if i > 0 && (next.units() > maxUnits || next.reads() > maxReads || next.writeBytes() > maxBytes) {
			break
		}
		sum = next
	}
	return sum
}

// deferredBytes returns the size of the value that exceeded the quota of the next operation, or 0.
func deferredBytes(b *unkai.Batch) int {
	if len(b.Held) == 0 {
		return 0
	}
	return b.Held[0].Size
}
