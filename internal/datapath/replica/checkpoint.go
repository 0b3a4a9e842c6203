package replica

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/merkle"
	"unkai/internal/core/wire"
)

// A node saves a checkpoint at a graceful shutdown, so that its next start need not scan the store.
//
// The checkpoint of a replica holds the Merkle trees and the usage counters. Fixed-size integers
// are little-endian, and the others are varints.
//
//	1       version
//	8       cluster ID
//	varint  number of buckets
//	bytes   the usage layout; see usageLayout.appendIdentity
//
// Each saved bucket follows:
//
//	2       bucket
//	1       depth of the tree
//	varint  records
//	varint  each leaf
//	varint  0 if the usage is not counted; otherwise 1 + the number of counters
//	varint  bytes, keys, siblings, bytes of keys and bytes of tombstones of each counter
const checkpointVersion = 2

// Checkpoint permanently stops all writes, and returns the state that RestoreCheckpoint needs to avoid
// a scan. Call it at a graceful shutdown, after the background tasks have ended.
//
// It omits the buckets with corrupt records, because the list of corrupt keys is not saved. The
// next start scans them, and repair then finds the records missing.
func (r *Local) Checkpoint() []byte {
	for b := range r.dropping {
		r.dropping[b].Store(true) // admitCall now fails
	}
	r.WaitForInFlight()
	layout := r.Trees.syncUsage().layout
	hasCorrupt := map[kv.Bucket]bool{}
	for _, k := range r.Corrupt.Keys() {
		hasCorrupt[k.Bucket] = true
	}
	out := wire.AppendU64([]byte{checkpointVersion}, r.topology().ClusterID)
	out = binary.AppendUvarint(out, uint64(len(r.Trees.buckets)))
	out = wire.AppendBytes(out, layout.appendIdentity(nil))
	for i := range r.Trees.buckets {
		t := &r.Trees.buckets[i]
		t.mu.Lock()
		// A running purge may have removed a record from the store but not yet from the tree.
		t.blockPurges = true
		isExact := t.built && t.activePurges == 0
		isIntact := !t.skippedCorrupt && !hasCorrupt[kv.Bucket(i)]
		if isExact && isIntact {
			out = wire.AppendU16(out, uint16(i))
			out = t.appendCheckpoint(out, layout)
		}
		t.mu.Unlock()
	}
	return out
}

// appendIdentity appends everything that isValidFor compares, and the stride that selects the sampled buckets.
// RestoreCheckpoint discards the saved counters if these bytes have changed.
func (l *usageLayout) appendIdentity(dst []byte) []byte {
	dst = wire.AppendU32(dst, uint32(l.top.LastFlushEpoch()))
	dst = wire.AppendU32(dst, uint32(l.top.ModeEpoch))
	dst = wire.AppendU32(dst, uint32(l.stride))
	for i := range l.top.Namespaces {
		ns := &l.top.Namespaces[i]
		dst = wire.AppendKey(dst, ns.Prefix)
		dst = wire.AppendKey(dst, []byte(l.top.Mode(ns)))
	}
	return dst
}

func (t *tree) appendCheckpoint(dst []byte, layout *usageLayout) []byte {
	depth := t.digests.Depth()
	dst = append(dst, byte(depth))
	dst = binary.AppendVarint(dst, t.digests.Records())
	for _, leaf := range t.digests.Leaves() {
		dst = binary.AppendUvarint(dst, leaf) // Most leaves of a presized tree are 0
	}
	if !t.usage.counted || t.usage.layout != layout {
		return append(dst, 0)
	}
	counters := t.usage.readCounters()
	if !slices.ContainsFunc(counters, func(c tally) bool { return c != tally{} }) {
		counters = nil
	}
	dst = binary.AppendUvarint(dst, uint64(1+len(counters)))
	for _, c := range counters {
		dst = binary.AppendVarint(dst, c.Bytes)
		dst = binary.AppendVarint(dst, c.Keys)
		dst = binary.AppendVarint(dst, c.Siblings)
		dst = binary.AppendVarint(dst, c.keyBytes)
		dst = binary.AppendVarint(dst, c.tombstoneBytes)
	}
	return dst
}

// savedBucket is the decoded checkpoint of one bucket.
type savedBucket struct {
	bucket   kv.Bucket
	digests  *merkle.Tree
	counted  bool
	counters []tally // Nil stands for zeros
}

var errMalformedCheckpoint = errors.New("the checkpoint is malformed")

// RestoreCheckpoint restores the trees and counters from the result of Checkpoint. The records must
// not have changed since, and the replica must not be in use yet. After an error, nothing is
// restored. The counters are not restored if the namespaces have changed.
func (ts *Trees) RestoreCheckpoint(data []byte) error {
	in := wire.NewReader(data)
	version := in.U8()
	if version != checkpointVersion {
		return fmt.Errorf("the checkpoint has unknown version %d", version)
	}
	if in.U64() != ts.replica.topology().ClusterID || in.Uvarint() != uint64(len(ts.buckets)) {
		return errors.New("the checkpoint belongs to another cluster")
	}
	identity := in.Bytes()
	var saved []savedBucket
	for in.Len() > 0 {
		saved = append(saved, ts.readSavedBucket(in))
	}
	if in.Failed() {
		return errMalformedCheckpoint
	}
	layout := ts.syncUsage().layout
	sameLayout := bytes.Equal(identity, layout.appendIdentity(nil))
	for _, s := range saved {
		t := &ts.buckets[s.bucket]
		t.mu.Lock()
		t.digests = *s.digests
		t.built = true
		if s.counted && sameLayout && (s.counters == nil || len(s.counters) == len(layout.ledgers)) {
			t.setCounters(s.counters, true /* isExact */)
		}
		t.mu.Unlock()
	}
	return nil
}

// InitTreesIfEmpty gives every bucket an empty tree and empty counters if the store has no records.
// The replica must not be in use yet.
func (ts *Trees) InitTreesIfEmpty() {
	if s := ts.replica.engine.Stats(); s.Items+s.Tombstones+s.Promises+s.Corrupt > 0 {
		return
	}
	ts.syncUsage()
	for b := range ts.buckets {
		ts.buckets[b].resetToEmpty(ts.bucketBits(), ts.minTreeDepth())
	}
}

func (ts *Trees) readSavedBucket(in *wire.Reader) (s savedBucket) {
	s.bucket = kv.Bucket(in.U16())
	depth := int(in.U8())
	records := in.Varint()
	if int(s.bucket) >= len(ts.buckets) || depth < merkle.MinDepth || depth > merkle.MaxDepth || 1<<depth > in.Len() {
		in.Fail()
		return s
	}
	leaves := make([]uint64, 1<<depth)
	for i := range leaves {
		leaves[i] = in.Uvarint()
	}
	s.digests = merkle.FromLeaves(ts.bucketBits(), leaves, records)
	n := in.Uvarint()
	s.counted = n > 0
	if n > 1+uint64(in.Len()) {
		in.Fail()
	} else if n > 1 {
		s.counters = make([]tally, n-1)
	}
	for i := range s.counters {
		s.counters[i].Usage = Usage{Bytes: in.Varint(), Keys: in.Varint(), Siblings: in.Varint()}
		s.counters[i].keyBytes = in.Varint()
		s.counters[i].tombstoneBytes = in.Varint()
	}
	return s
}
