package admission

import "unkai/internal/core/kv"

// This file measures the work of a batch, which a Limiter bounds.

const (
	// largeValue is the size from which a value's bytes matter. It is also the size of one unit of work.
	largeValue = 8 << 10
	// heavyValue is the size from which a single request is heavy.
	// A heavy request waits in another queue than the small ones, so that it does not hold them up (queue.go).
	heavyValue = 256 << 10
)

// cost is what some operations hold while they run. Its two counters share one word, so that one
// atomic instruction admits a request.
type cost uint64

// opsBits is the width of the number of operations in a cost. The higher bits hold writeBytes.
const opsBits = 24

func (c cost) ops() int64 { return int64(c & (1<<opsBits - 1)) }

// writeBytes returns the size of the large values that the operations write.
func (c cost) writeBytes() int64 { return int64(c >> opsBits) }

// units returns the work, in small operations.
func (c cost) units() int64 { return c.ops() + c.writeBytes()/largeValue }

// costOf returns the cost of one operation.
func costOf(op *kv.Op) cost {
	bytes := len(op.Value)
	for i := range op.Beside {
		bytes += len(op.Beside[i].Value)
	}
	if bytes < largeValue {
		return 1
	}
	return 1 + cost(bytes)<<opsBits
}

// maxSliceOps keeps the counters of a cost from overflowing.
const maxSliceOps = 4096

// cutSlice returns the cost of the first operations that fit into the limits, and at least of one.
func cutSlice(ops []kv.Op, maxUnits, maxBytes int64) (sum cost) {
	for i := range min(len(ops), maxSliceOps) {
		next := sum + costOf(&ops[i])
		if i > 0 && (next.units() > maxUnits || next.writeBytes() > maxBytes) {
			break
		}
		sum = next
	}
	return sum
}
