package replica

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"unkai/internal/base/humanize"
	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// An always-writable record travels whole in repair, migration, backup and restore, so its size has a
// limit. Siblings cannot be dropped, because they are acknowledged writes. A replica therefore rejects the
// merge that would exceed the limit, and the sender keeps its copy until a client overwrites the key.
//
// Each of a key's N replicas merges hints into its record only up to 1/N of the limit. That leaves space to merge
// the records of replicas that have accepted different hints during a partition. A replica without a record accepts
// a hint up to the whole limit.

// MaxCausalBytes is the maximum size of an always-writable record with siblings. It leaves room for other
// content in a message.
const MaxCausalBytes = kv.MaxValueLen - 4<<20

// ErrTooManySiblings means that a merge would make a record too large.
var ErrTooManySiblings = errors.New("the key has too many siblings; overwrite or delete it")

// RecordSize measures an always-writable record. Several versions may read as one sibling, or as none.
type RecordSize struct{ Bytes, Siblings, Versions int }

var maxRecordSize = RecordSize{MaxCausalBytes, kv.MaxBeside + 1, causal.MaxVersions}

func (s RecordSize) dividedBy(n int) RecordSize {
	return RecordSize{s.Bytes / n, s.Siblings / n, s.Versions / n}
}

func (s RecordSize) exceeds(limit RecordSize) bool {
	return s.Bytes > limit.Bytes || s.Siblings > limit.Siblings || s.Versions > limit.Versions
}

func (s RecordSize) atLeast(o RecordSize) RecordSize {
	return RecordSize{max(s.Bytes, o.Bytes), max(s.Siblings, o.Siblings), max(s.Versions, o.Versions)}
}

// measureRecord counts equal values separately, because only the encoding shares them.
func (r *Local) measureRecord(key []byte, record *causal.Record, encodedBytes int) RecordSize {
	var buf [4]kv.Item
	siblings, valueBytes := record.Siblings(buf[:0], r.topology().FlushOf(key)), 0
	for i := range siblings {
		valueBytes += len(siblings[i].Value)
	}
	return RecordSize{max(encodedBytes, valueBytes), len(siblings), len(record.Versions)}
}

// hintLimit returns the size up to which a replica of a bucket accepts hints.
func (r *Local) hintLimit(b kv.Bucket) RecordSize {
	return maxRecordSize.dividedBy(max(1, len(r.topology().Route(b).CurrentReplicas())))
}

// admitSiblings returns an error if next must not replace stored. c.Causal.Record is next in encoded form.
// A stored record that already exceeds the limit may still shrink or stay as it is.
func (r *Local) admitSiblings(c *Call, stored, next *causal.Record) error {
	limit := maxRecordSize
	// A hint arrives in a plain merge from hinted handoff, or in a local update whose Mutate function merges it.
	isHandoff := c.Causal.Mutate == nil && c.Causal.Reason == causal.MergeHandoff
	mergesHint := isHandoff || c.Causal.MergesHints
	// A former replica must be able to pass a whole record to its hint store, and from there to a replica
	// that lacks the key. r.hints is set if r is itself a hint store.
	if mergesHint && r.hints == nil && len(stored.Versions) > 0 {
		limit = r.hintLimit(c.Bucket)
	}
	size := r.measureRecord(c.Key, next, c.Causal.Record.Len())
	if !size.exceeds(limit) {
		return nil
	}
	before := r.measureRecord(c.Key, stored, c.Found.Record.Len())
	if !size.exceeds(limit.atLeast(before)) {
		return nil
	}
	r.crowded.add(CrowdedKey{
		Key: string(c.Key), RecordSize: before, RejectsMerges: true,
		bucket: c.Bucket, hash: c.Hash, digest: c.Found.Record.Promise,
	})
	return ErrTooManySiblings
}

// CrowdedKey is a key whose siblings have reached half of the size up to which replicas accept hints.
type CrowdedKey struct {
	Key string
	RecordSize
	// RejectsMerges means that other nodes hold siblings that do not fit.
	RejectsMerges bool

	bucket kv.Bucket
	hash   uint64
	digest kv.Ballot // Of the measured record; an always-writable record stores its digest in Promise
}

// maxCrowdedKeys limits the keys that CrowdedKeys reports. A few examples suffice for a warning, and each
// key stays in memory.
const maxCrowdedKeys = 8

// crowdedKeys holds the first crowded keys that reads and writes have found. The zero value is empty.
type crowdedKeys struct {
	mu    sync.Mutex
	byKey map[string]CrowdedKey
}

func (c *crowdedKeys) add(k CrowdedKey) {
	c.mu.Lock()
	defer c.mu.Unlock()
	old, isKnown := c.byKey[k.Key]
	keepsRejection := old.RejectsMerges && old.digest == k.digest
	lacksRoom := !isKnown && len(c.byKey) == maxCrowdedKeys
	if keepsRejection || lacksRoom {
		return
	}
	if c.byKey == nil {
		c.byKey = map[string]CrowdedKey{}
	}
	c.byKey[k.Key] = k
}

// RecordSiblings adds the call's key to CrowdedKeys if it is crowded. encoded is record as it is stored.
func (r *Local) RecordSiblings(c *Call, record *causal.Record, encoded *store.Record) {
	threshold := r.hintLimit(c.Bucket).dividedBy(2)
	// This bound spares most records the measurement. The encoding shares equal values, so each version can be as
	// large as the whole encoded record.
	upperBound := RecordSize{encoded.Len() * len(record.Versions), len(record.Versions), len(record.Versions)}
	if !upperBound.exceeds(threshold) {
		return
	}
	if size := r.measureRecord(c.Key, record, encoded.Len()); size.exceeds(threshold) {
		r.crowded.add(CrowdedKey{
			Key: string(c.Key), RecordSize: size, bucket: c.Bucket, hash: c.Hash, digest: encoded.Promise,
		})
	}
}

// CrowdedKeys returns the crowded keys whose records have not changed since they were found, largest
// first. It reads from the store.
func (r *Local) CrowdedKeys() (out []CrowdedKey) {
	r.crowded.mu.Lock()
	found := slices.Collect(maps.Values(r.crowded.byKey))
	r.crowded.mu.Unlock()
	for _, k := range found {
		head, err := r.engine.Head(k.bucket, k.hash, []byte(k.Key))
		if err == nil && head.Record.Promise == k.digest && !r.topology().IsFlushed([]byte(k.Key), head.Record.Epoch) {
			out = append(out, k)
			continue
		}
		r.crowded.mu.Lock()
		if r.crowded.byKey[k.Key] == k {
			delete(r.crowded.byKey, k.Key)
		}
		r.crowded.mu.Unlock()
	}
	slices.SortFunc(out, func(a, b CrowdedKey) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.Key, b.Key))
	})
	return out
}

// Describe returns a sentence for the status. It omits the key, which some readers of the status may not see.
func (k *CrowdedKey) Describe() string {
	state := "which nears the limit"
	if k.RejectsMerges {
		state = "and more wait on other nodes and will appear once they fit"
	}
	return fmt.Sprintf("a key has %d siblings of %s in total, %s; merge them with 'unkai get --siblings' and 'unkai set'",
		k.Siblings, humanize.Bytes(int64(k.Bytes)), state)
}
