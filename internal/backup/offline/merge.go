package offline

import (
	"slices"

	"unkai/internal/core/causal"
	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
	"unkai/internal/core/register"
	"unkai/internal/store"
)

// Export reads the data directories of several stopped nodes, which may disagree about a key. This file
// selects the value to export, with the rules that a recovery uses (package disaster). It also drops the
// values that a flush has removed.
//
// Of a strong key, the newest accepted version wins. The versions of an always-writable key are merged, and
// concurrent values remain as siblings.

// keyCopies holds the state of one key in each source. Copies, records and causal have one element per source.
type keyCopies struct {
	disaster.Bucket
	records       []store.Record // Zero if the source has no readable record
	causal        []causal.Record
	hasUnreadable bool // Some source has the key, but cannot read its record
}

func (k *keyCopies) reset() {
	k.Bucket = disaster.Bucket{Copies: k.Copies[:0], Quorum: k.Quorum}
	k.records = k.records[:0]
	k.causal = k.causal[:0]
	k.hasUnreadable = false
}

// resolveStrong returns the newest item of a strong key, if it has one.
// A source that lacks the key may have purged its tombstone. The verdict rates the evidence for such a delete,
// and the caller exports the item only if Verdict.Survives.
func (k *keyCopies) resolveStrong(flush causal.Flush) ([]kv.Item, disaster.Verdict) {
	versions := make([]register.State, len(k.records))
	for i := range k.records {
		// A record with CausalMeta belongs to an always-writable key, and counts as absent here.
		if r := &k.records[i]; len(r.CausalMeta) == 0 {
			versions[i] = register.State{Accepted: r.Ballot, Epoch: r.Epoch}
		}
	}
	i, verdict := k.ResolveStrong(versions)
	newest := &k.records[i]
	if versions[i].Accepted == 0 || newest.Tombstone || newest.Epoch < flush.Epoch {
		return nil, disaster.Deleted
	}
	return []kv.Item{newest.Item}, verdict
}

// resolveEventual returns the siblings of an always-writable key, winner first.
func (k *keyCopies) resolveEventual(flush causal.Flush) ([]kv.Item, disaster.Verdict) {
	merged := k.ResolveEventual(k.causal, flush)
	return merged.Siblings(nil, flush), disaster.NotDeleted
}

// looksEventual infers a key's consistency mode from its newest record.
func (k *keyCopies) looksEventual() bool {
	newest := new(store.Record)
	for i := range k.records {
		r := &k.records[i]
		state := register.State{Accepted: r.Ballot, Epoch: r.Epoch}
		if r.Ballot != 0 && state.IsNewerThan(newest.Epoch, newest.Ballot) {
			newest = r
		}
	}
	return len(newest.CausalMeta) > 0
}

func (k *keyCopies) hasOnlyUnreadable() bool {
	return k.hasUnreadable && !slices.ContainsFunc(k.records, func(r store.Record) bool { return r.Ballot != 0 })
}
