package store

import (
	"fmt"

	"unkai"
)

// Kind is what a record holds.
type Kind uint8

// The kinds of records.
const (
	KindNone    Kind = iota // the key was never heard of, or is forgotten
	KindPromise             // nothing was accepted yet
	KindTombstone
	KindItem
)

// Kind of the record.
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

// MaxCausalMetaLen is the length of the longest tail, in bytes: two more values of the greatest
// length that can be configured, or those of 16 replicas that were all written apart with
// 8 MiB each, and what is said about them.
const MaxCausalMetaLen = 2*unkai.MaxValueLen + 1<<20

// Len is how long the value and the tail are together, in bytes: siblings' values are in
// the tail.
func (r *Record) Len() int { return len(r.Item.Value) + len(r.CausalMeta) }

// Validate says what is wrong with a record that is to be kept. The error is
// ErrInvalidRecord, wrapped with the reason.
func (r *Record) Validate() error {
	switch {
	case len(r.CausalMeta) > MaxCausalMetaLen:
		return fmt.Errorf("%w: causal metadata of %d bytes exceeds the limit of %d", ErrInvalidRecord, len(r.CausalMeta), MaxCausalMetaLen)
	case len(r.CausalMeta) > 0 && r.Ballot == 0:
		return fmt.Errorf("%w: causal metadata without an accepted ballot", ErrInvalidRecord)
	case r.Promise < r.Ballot && len(r.CausalMeta) == 0:
		return fmt.Errorf("%w: promised ballot %v is below accepted ballot %v", ErrInvalidRecord, r.Promise, r.Ballot)
	case r.Promise == 0 && r.Ballot == 0:
		return fmt.Errorf("%w: no ballot and no promise", ErrInvalidRecord)
	case r.Tombstone && r.Ballot == 0:
		return fmt.Errorf("%w: tombstone without an accepted ballot", ErrInvalidRecord)
	case r.Tombstone || r.Ballot == 0:
		it := &r.Item
		if len(it.Value) > 0 || it.Flags != 0 || it.Expiry != 0 || it.CAS != 0 || it.Stale || it.Won {
			return fmt.Errorf("%w: a tombstone or promise contains an item", ErrInvalidRecord)
		}
	}
	return nil
}
