package router

import (
	"slices"

	"unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
)

// A get that changes its item, such as gat, must run on the key's coordinator. A router that is a
// replica of a strong key first reads its own record, and sends that version with the operation. The
// coordinator omits the value if it applies the operation to the same version. A version identifies one
// value, so the local record need be neither durable nor chosen when the router reads it.

// ValueSource is this node's replica; see replica.Local.PeekValue.
type ValueSource interface {
	PeekSize(b kv.Bucket, hash uint64, key []byte) int
	PeekValue(b kv.Bucket, hash uint64, key, dst []byte) (replica.Version, []byte)
}

// knownValue is a raw value from the local replica. It aliases the batch's buffer.
type knownValue struct {
	op      int // Index in the batch
	version replica.Version
	raw     []byte
}

func (f *fanout) findKnownValue(i int) *knownValue {
	if k := slices.IndexFunc(f.known, func(v knownValue) bool { return v.op == i }); k >= 0 {
		return &f.known[k]
	}
	return nil
}

// readKnownValue returns the version to send with operation i, or the zero Version. It reads the local
// replica at most once for each operation.
func (f *fanout) readKnownValue(top *topology.View, i int) replica.Version {
	b, cfg := f.batch, &f.router.cfg
	op := &b.Ops[i]
	if cfg.Replica == nil || !returnsValue(op) || command.IsReadOnly(op) || op.UsesGroup() {
		return replica.Version{}
	}
	if v := f.findKnownValue(i); v != nil {
		return v.version
	}
	place := top.Locate(op)
	if place.IsEventual || !slices.Contains(place.Route.Members, cfg.Self) || f.peers.IsSlow(cfg.Self) {
		return replica.Version{}
	}
	if op.Quota > 0 && cfg.Replica.PeekSize(place.Bucket, op.Placement.Hash, op.Key) > op.Quota {
		return replica.Version{}
	}
	start := len(b.Values)
	version, values := cfg.Replica.PeekValue(place.Bucket, op.Placement.Hash, op.Key, b.Values)
	b.Values = values
	f.known = append(f.known, knownValue{op: i, version: version, raw: slices.Clip(values[start:])})
	return version
}

// attachKnownValue completes a result whose value the coordinator has omitted. It reports whether the
// router had sent a version.
func (f *fanout) attachKnownValue(i int, res *kv.Result) bool {
	if f.batch.Ops[i].KnownBallot != 0 { // The caller has the value
		return true
	}
	v := f.findKnownValue(i)
	if v == nil || v.version.IsZero() {
		return false
	}
	_, res.Item.Value = terms.SplitRawValue(v.raw)
	res.Size = len(res.Item.Value)
	if f.batch.Ops[i].Kept { // The caller wants the raw value
		res.Item.Value = v.raw
	}
	return true
}
