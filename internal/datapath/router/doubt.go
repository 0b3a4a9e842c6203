package router

import (
	"errors"

	"unkai"
	"unkai/internal/core/command"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
)

// repeatable reports whether an operation that a node may have done can be brought to another
// one.
func repeatable(top *topology.Topology, op *unkai.Op) bool {
	switch {
	case command.IsReadOnly(op):
		return true
	case top.IsEventual(op.Key):
		return soon(top, op)
	}
	return once(top, op)
}

// soon reports whether an operation may be brought to another node though the first may have done
// it, if that does not begin it later: it is not over, so it may well come after what others have
// written meanwhile.
func soon(top *topology.Topology, op *unkai.Op) bool {
	return (op.Kind == unkai.Set || op.Kind == unkai.Delete) && !op.Compare && !op.Invalidate && top.IsEventual(op.Key)
}

// once reports whether an operation is not done twice, however often it is asked for: it is
// for the item with a cas unique that a coordinator has made, which no item has after it.
func once(top *topology.Topology, op *unkai.Op) bool {
	switch op.Kind {
	case unkai.Set, unkai.Append, unkai.Prepend, unkai.Increment, unkai.Decrement, unkai.Delete:
		return op.Compare && op.NewCAS == 0 && !op.Vivify && !op.Invalidate && coordinator.IsGeneratedCAS(top, op.CAS)
	}
	return false
}

// take notes what a node has said of an operation, or that it has said nothing, and reports
// whether another one has to be asked.
func (f *fan) take(i int, at unkai.NodeID, res unkai.Result) bool {
	op, top := &f.b.Ops[i], f.g.cfg.Topology()
	before, doubt := f.doubts[i]
	if errors.Is(res.Err, coordinator.ErrRequestExpired) { // the same node is asked again, and knows it by now
		f.b.Results[i] = before
		return true
	}
	if res.Status == unkai.InDoubt && soon(top, op) {
		f.countRetry(i)
	}
	switch {
	case res.Status == unkai.InDoubt && !doubt && repeatable(top, op):
		if f.doubts == nil {
			f.doubts = map[int]unkai.Result{}
		}
		f.doubts[i] = res
	case doubt && (res.Status == unkai.Failed || res.Status == unkai.InDoubt):
		res = before
	case doubt && res.Status != unkai.OK && once(top, op):
		// Either there was another item, or it was done and this is what came of it.
		f.b.Results[i] = before
		return false
	case !wandering(res):
		f.b.Results[i] = res
		f.own(i)
		return false
	}
	f.b.Results[i] = res
	f.again(i, at)
	return true
}
