package replica

import (
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// A replica may keep the promise for a new key in memory, which saves the prepare its fsync. After a restart, one
// ceiling stands in for all such promises; see register.VolatilePromises.
//
// A promise stays in memory only if the node has already persisted a bound that covers it. The next start uses that
// bound as the ceiling, so no promise is broken.

// EnableVolatilePromises lets the replica keep promises for keys without a record in memory. isReserved
// reports, without blocking, whether the node has persisted an upper bound on a ballot's counter.
// lastReserved is that bound from before this start. Call it before the first request.
func (r *Local) EnableVolatilePromises(lastReserved uint64, isReserved func(kv.Ballot) bool) {
	r.isReserved = isReserved
	if lastReserved == 0 { // No earlier process made any
		return
	}
	for i := range r.locks {
		r.locks[i].promises.RaiseCeiling(lastReserved)
	}
}

// canPromiseInMemory reports whether a promise needs no write. The absence of the record must be durable,
// because the ceiling would not apply to a tombstone that a power loss brings back.
func (r *Local) canPromiseInMemory(c *Call, f *store.ReadResult) bool {
	isDurablyAbsent := f.Record.Kind() == store.KindNone && !f.Unsynced
	if !isDurablyAbsent || r.isReserved == nil {
		return false
	}
	return r.isReserved(c.Ballot)
}

// PromiseIfAbsent promises c.Ballot in memory, and reports whether it did. If not, the caller can use
// Prepare, which reports the reason.
// A coordinator calls it on its own replica, so that the round for a new key needs no separate prepare phase.
func (r *Local) PromiseIfAbsent(c *Call) bool {
	l := r.lockKey(c)
	defer l.Unlock()
	if !r.admitChange(c, topology.Strong, false /* isReplay */) {
		return false
	}
	f, err := r.engine.Head(c.Bucket, c.Hash, c.Key)
	if err != nil || !r.admitLookup(c, &f) || !r.canPromiseInMemory(c, &f) {
		return false
	}
	_, ok := l.promises.Apply(c.Key, registerState(&f, r.engine.MinBallot(c.Bucket))).Prepare(c.Ballot)
	if ok {
		l.promises.Promise(c.Key, c.Ballot)
	}
	return ok
}
