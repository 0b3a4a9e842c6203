package store

import (
	"fmt"

	"unkai/internal/core/kv"
)

// Kind classifies a record by its content. A record with CausalMeta belongs to an always-writable key. Its Promise
// field holds a digest of the record instead of a Paxos promise, and so may be below its Ballot.
type Kind uint8

// The kinds of records.
const (
	KindNone    Kind = iota // The key has no record: it was never written, or was purged
	KindPromise             // The record has a promise but no accepted value
	KindTombstone
	KindItem
)

// Kind returns the kind of the record.
func (r *Record) Kind() Kind {
	switch {
	case r.Tombstone:
		return KindTombstone
	case r.Ballot != 0:
		return KindItem
	case r.Promise != 0:
		return KindPromise
	default:
		return KindNone
	}
}

// MaxCausalMetaLen is the maximum length of Record.CausalMeta, in bytes. It fits two siblings of
// the largest configurable size, or concurrent 8 MiB values from 16 replicas, plus their metadata.
const MaxCausalMetaLen = 2*kv.MaxValueLen + 1<<20

// Len returns the combined length in bytes of the value and CausalMeta, which holds the siblings.
func (r *Record) Len() int { return len(r.Item.Value) + len(r.CausalMeta) }

// Validate checks that the record may be stored. Its errors wrap ErrInvalidRecord.
func (r *Record) Validate() error {
	switch {
	case len(r.CausalMeta) > MaxCausalMetaLen:
		return fmt.Errorf("%w: causal metadata of %d bytes exceeds the limit of %d",
			ErrInvalidRecord, len(r.CausalMeta), MaxCausalMetaLen)
	case len(r.CausalMeta) > 0 && r.Ballot == 0:
		return fmt.Errorf("%w: causal metadata without an accepted ballot", ErrInvalidRecord)
	case r.Promise < r.Ballot && len(r.CausalMeta) == 0:
		return fmt.Errorf("%w: promised ballot %v is below accepted ballot %v", ErrInvalidRecord, r.Promise, r.Ballot)
	case r.Promise == 0 && r.Ballot == 0:
		return fmt.Errorf("%w: no ballot and no promise", ErrInvalidRecord)
	case r.Tombstone && r.Ballot == 0:
		return fmt.Errorf("%w: tombstone without an accepted ballot", ErrInvalidRecord)
	case r.Tombstone || r.Ballot == 0:
		if !isEmptyItem(&r.Item) {
			return fmt.Errorf("%w: a tombstone or promise contains an item", ErrInvalidRecord)
		}
	}
	return nil
}

// isEmptyItem reports whether an item has neither a value nor any attribute.
func isEmptyItem(it *kv.Item) bool {
	hasNumbers := it.Flags != 0 || it.Expiry != 0 || it.CAS != 0
	return len(it.Value) == 0 && !hasNumbers && !it.Stale && !it.Won
}

// Counts holds record totals by kind.
type Counts struct {
	Items      int64 // Includes expired items
	Tombstones int64
	Promises   int64 // Records with no accepted value
	Bytes      int64 // Size of the keys, values and causal metadata of items
}

// CountRecord returns the counts for one record whose key, value and causal metadata total n bytes.
func CountRecord(k Kind, n int) Counts {
	switch k {
	case KindItem:
		return Counts{Items: 1, Bytes: int64(n)}
	case KindTombstone:
		return Counts{Tombstones: 1}
	case KindPromise:
		return Counts{Promises: 1}
	default:
		return Counts{}
	}
}

// Add adds o to c.
func (c *Counts) Add(o Counts) {
	c.Items += o.Items
	c.Tombstones += o.Tombstones
	c.Promises += o.Promises
	c.Bytes += o.Bytes
}

// Sub subtracts o from c.
func (c *Counts) Sub(o Counts) {
	c.Items -= o.Items
	c.Tombstones -= o.Tombstones
	c.Promises -= o.Promises
	c.Bytes -= o.Bytes
}
