package eventual

import (
	"unkai/internal/core/causal"
	"unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
	"unkai/internal/datapath/replica"
	"unkai/internal/datapath/sweep"
	"unkai/internal/store"
)

// This file serves a read from the local record, and copies the outcome of any operation to the client's result.
// A read that has fetched other nodes' records, or finds an expired item, runs as an update (local_update.go).

// tryLocalRead serves a plain read from the local record. It returns false if any version has expired,
// which requires an update.
//
// Read returns false if it must wait for the record's fsync. handleResponse then sets the result, and leaves an
// expired version to the sweeper.
func (o *opState) tryLocalRead() bool {
	bt := o.batch
	req := bt.newRequest(o, 0)
	req.isLocalRead = true
	req.Access = store.AccessTimeOf(o.op, bt.now)
	o.localReq = req
	o.local = localPending
	if !o.localStore.Read(&req.Call) {
		return true
	}
	if req.Status == replica.OK && !o.setReadResult(req) {
		if len(o.outcome.Record.Versions) > 0 {
			req.Buf = nil // The outcome refers to this buffer, and applyLocally returns it if the update fails
		}
		req.returnToPool()
		o.localReq, o.local = nil, localIdle
		return false
	}
	bt.finishRequest(req)
	return true
}

// setReadResult sets the result of a plain read. It returns false if the read must change the item.
// A record without causal metadata is absent or left over from when the key was strong, so it reads as a miss.
func (o *opState) setReadResult(req *request) bool {
	rec, item := &req.Found.Record, kv.Item{}
	flushed := sweep.IsFlushed(o.batch.top, o.op.Key, rec)
	switch {
	case req.Found.CausalMetaLen == 0 || rec.Tombstone || flushed:
	case causal.HasMultipleVersions(rec.CausalMeta):
		var err error
		if item, err = o.readWinner(rec); err != nil {
			o.err = err
			return true
		}
	default:
		item = rec.Item
	}
	out, _ := command.Env{Now: o.batch.now, MaxValueLen: o.batch.coord.cfg.MaxValue}.Apply(item, o.op, nil)
	o.outcome.Result = out.Result
	res := &o.outcome.Result
	res.Flushed = flushed && rec.Item.Exists()
	res.Fetched, res.Accessed = req.Found.Fetched, req.Found.LastAccess
	o.publishResult()
	record := &o.outcome.Record // Empty unless it has several versions
	if len(record.Versions) > 0 && record.HasExpiredVersion(o.batch.top.FlushOf(o.op.Key), o.batch.now) {
		return false
	}
	return !out.Changed
}

// readWinner decodes a record with several versions, and returns its first visible sibling.
func (o *opState) readWinner(rec *store.Record) (kv.Item, error) {
	record, err := store.DecodeCausal(rec)
	if err != nil {
		return kv.Item{}, err
	}
	o.outcome.Record = record
	o.localStore.RecordSiblings(&o.localReq.Call, &record, rec) // Reports a key that nears its sibling limits
	siblings := o.visibleSiblings()
	if len(siblings) == 0 {
		return kv.Item{}, nil
	}
	o.reportConflict(siblings)
	return siblings[0], nil
}

// visibleSiblings returns the siblings of the outcome that are neither flushed nor expired.
func (o *opState) visibleSiblings() []kv.Item {
	return o.outcome.Record.UnexpiredSiblings(o.batch.top.FlushOf(o.op.Key), o.batch.now)
}

// reportConflict counts a read that has found more than one sibling.
func (o *opState) reportConflict(siblings []kv.Item) {
	if c := o.batch.coord; len(siblings) > 1 {
		c.counters.siblingReads.Add(1)
		if c.cfg.OnConflict != nil {
			c.cfg.OnConflict(o.op.Key)
		}
	}
}

// publishResult copies the outcome to the operation's result. It copies the values of a Get into
// the batch's memory.
func (o *opState) publishResult() {
	*o.result = o.outcome.Result
	v := o.result.Item.Value
	o.result.Item.Value = nil
	o.narrowCAS()
	if o.op.Kind != kv.Get || o.op.NoValue {
		return
	}
	o.result.Item.Value = o.batch.client.Keep(v)
	if o.result.Status != kv.OK || !o.wantsSiblings() {
		return
	}
	if siblings := o.visibleSiblings(); len(siblings) > 1 {
		o.result.Siblings = siblings[1:] // The first is the item itself
		for i := range o.result.Siblings {
			it := &o.result.Siblings[i]
			if !o.op.Kept { // Kept requests the index terms that precede the value
				_, it.Value = terms.SplitRawValue(it.Value)
			}
			it.Value = o.batch.client.Keep(it.Value)
		}
	}
}

// narrowCAS gives a result that omits siblings the CAS unique of the winner alone. A later compare-and-swap then
// replaces only the value that its client has seen. A write that supplies the siblings (op.Beside) has seen them all.
func (o *opState) narrowCAS() {
	if len(o.outcome.Record.Versions) < 2 || o.result.Status != kv.OK {
		return
	}
	hasSeenAll := len(o.op.Beside) > 0 || (o.op.Kind == kv.Get && o.wantsSiblings())
	if siblings := o.visibleSiblings(); len(siblings) > 1 && !hasSeenAll {
		o.result.Item.CAS = causal.SiblingCAS(siblings[0].CAS, 0, len(siblings))
	}
}

// wantsSiblings reports whether a read returns all siblings, because the operation or its namespace asks for them.
// A get of memcached's meta protocol (op.Meta) ignores the namespace's setting.
func (o *opState) wantsSiblings() bool {
	ns := o.batch.top.Locate(o.op).Namespace
	isDefault := ns != nil && ns.Siblings && !o.op.Meta
	return o.op.Siblings || isDefault
}
