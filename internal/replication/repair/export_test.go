package repair

import (
	"context"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// Pass runs one full repair pass.
func (r *Repairer) Pass(ctx context.Context) {
	r.init()
	r.runPass(ctx, false, true)
}

// Verified returns when a bucket was last found equal on all replicas, or 0 if never.
func (r *Repairer) Verified(b kv.Bucket) int64 {
	r.init()
	v := &r.verified[b]
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.verifiedAt
}

// RequestedPass runs one pass over the buckets of the requested repairs.
func (r *Repairer) RequestedPass(ctx context.Context) {
	r.init()
	r.runPass(ctx, true, true)
}

// AppendEntry encodes a record as MsgInstall and the response to MsgFetchRecords carry it.
func AppendEntry(b []byte, hash uint64, key []byte, record store.Record) []byte {
	return appendEntry(b, &entry{hash: hash, key: key, record: record})
}

// The limits of messages and sessions.
const (
	MaxKeys             = maxKeys
	MaxListBytes        = maxListBytes
	MaxRecordBytes      = maxRecordBytes
	BusyLeafGracePeriod = busyLeafGracePeriod
	PairDigestTTL       = pairDigestTTL
	RestoreTimeout      = restoreTimeout
)

// FinishRequests ends the requested repairs that have nothing left to wait for.
func (r *Repairer) FinishRequests() { r.finishRequests() }
