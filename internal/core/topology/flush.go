package topology

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
)

// FlushTable records the past and the scheduled flushes.
//
// A flush deletes no record. It starts a new epoch, and hides the records that were accepted in earlier ones until
// the sweeper removes them.
type FlushTable struct {
	// FlushEpoch is the epoch of the last flush of the empty prefix. Use FlushEpochOf for a key, because that flush
	// may have spared the key, and its prefix may have been flushed since.
	FlushEpoch kv.Epoch `json:"flushed"`
	// FlushAt is when a delayed flush of all keys is due, in Unix milliseconds, or 0.
	FlushAt int64 `json:"flush_at,omitempty"`
	// FlushedPrefixes are sorted by prefix. PrefixFlushEpoch is the epoch of the last such flush.
	FlushedPrefixes  []FlushedPrefix  `json:"flushed_prefixes,omitempty"`
	PrefixFlushEpoch kv.Epoch         `json:"prefix_flush_epoch,omitempty"`
	ScheduledFlushes []ScheduledFlush `json:"scheduled_flushes,omitempty"`
	// LateWrites belongs to FlushEpoch. LateWritesEpoch is the last epoch in which any flush got late
	// writes.
	LateWrites      causal.LateWrites `json:"late,omitzero"`
	LateWritesEpoch kv.Epoch          `json:"late_epoch,omitempty"`
	// WriteBounds keeps a value that an earlier flush has removed from counting as a late write. It is the source of
	// LateWrites.Bounds for the next flush.
	WriteBounds causal.SeatBounds `json:"write_bounds,omitempty"`

	flushIndex *prefixIndex // Of FlushedPrefixes; set by Seal
}

// FlushedPrefix hides the records with a key prefix that were accepted before Epoch. It is
// independent of namespaces, and remains until a flush of the same or a shorter prefix replaces it.
// The longest prefix that matches a key decides. A flush that spares a prefix leaves an entry for it, which
// describes the last flush that did cover it.
type FlushedPrefix struct {
	Prefix []byte            `json:"prefix"`
	Epoch  kv.Epoch          `json:"epoch"`
	Late   causal.LateWrites `json:"late,omitzero"`
}

// ScheduledFlush is a delayed flush of a scope. At is in Unix milliseconds.
type ScheduledFlush struct {
	FlushScope
	At int64 `json:"at"`
}

// MaxPrefixFlushes limits FlushedPrefixes and ScheduledFlushes together. Both are stored and sent with the
// topology.
const MaxPrefixFlushes = 4096

const maxFlushPrefixLen = kv.MaxKeyLen

// ErrTooManyPrefixFlushes is the refusal of a flush that would exceed the limit of flushed prefixes.
var ErrTooManyPrefixFlushes = errors.New(
	"the cluster has too many flushed prefixes: flush a shorter prefix that covers some of them")

// Flush starts an epoch in which all earlier records count as deleted.
func (t *Topology) Flush() Topology {
	next := t.cloneNext()
	next.flushScope(next.Epoch, FlushScope{}, 0 /* immediately */)
	return next
}

// FlushKeys is Flush for the keys in a scope. If at is not 0, it schedules the flush for that time in Unix
// milliseconds. It replaces a scheduled flush of the same prefix.
func (t *Topology) FlushKeys(scope FlushScope, at int64) (Topology, error) {
	if err := t.CheckFlush(scope, at, MaxPrefixFlushes); err != nil {
		return Topology{}, err
	}
	next := t.cloneNext()
	next.flushScope(next.Epoch, scope.Under(nil) /* a copy */, at)
	return next, nil
}

// CheckFlush returns an error if FlushKeys would fail, or would raise the number of flushed
// and scheduled prefixes above limit.
func (v *View) CheckFlush(scope FlushScope, at int64, limit int) error {
	switch {
	case scope.IsEverything():
		return nil
	case !scope.isValid():
		return fmt.Errorf("the prefix to flush must have at most %d bytes", maxFlushPrefixLen)
	}
	if err := v.checkFlushOfGroups(scope); err != nil {
		return err
	}
	trial := v.FlushTable
	trial.flushScope(v.Epoch, scope, at)
	if trial.countPrefixFlushes() > max(limit, v.countPrefixFlushes()) {
		return ErrTooManyPrefixFlushes
	}
	return nil
}

// NextFlushTime returns when the next delayed flush is due, or 0 if none is scheduled.
func (t *FlushTable) NextFlushTime() int64 {
	at := t.FlushAt
	for _, s := range t.ScheduledFlushes {
		if at == 0 || s.At < at {
			at = s.At
		}
	}
	return at
}

// RunDueFlushes performs the delayed flushes that are due at now. It returns false if none is.
func (t *Topology) RunDueFlushes(now int64) (Topology, bool) {
	if at := t.NextFlushTime(); at == 0 || at > now {
		return Topology{}, false
	}
	next := t.cloneNext()
	for _, s := range t.ScheduledFlushes {
		if s.At <= now {
			t.runDueFlush(&next.FlushTable, next.Epoch, s.FlushScope)
		}
	}
	if t.FlushAt != 0 && t.FlushAt <= now {
		t.runDueFlush(&next.FlushTable, next.Epoch, FlushScope{})
	}
	return next, true
}

// runDueFlush performs a delayed flush in next. If its scope includes cache namespaces, it removes only their keys, as
// a new flush would. That includes the caches that were declared during the delay. The flush is dropped if the topology
// cannot record the resulting scope.
func (v *View) runDueFlush(next *FlushTable, epoch kv.Epoch, scope FlushScope) {
	next.unschedule(scope)
	if caches, hasCache := v.RestrictToCaches(scope); hasCache {
		scope = caches
	}
	trial := *v
	trial.FlushTable = *next
	if trial.CheckFlush(scope, 0 /* immediately */, MaxPrefixFlushes) == nil {
		next.flushScope(epoch, scope, 0 /* immediately */)
	}
}

// cancelFlushesOfCaches cancels each delayed flush that covered a cache before the namespaces changed, and covers none
// now. It would otherwise remove durable keys. runDueFlush restricts a flush that still covers a cache.
func (v *View) cancelFlushesOfCaches(before []Namespace) {
	scheduled := v.ScheduledFlushes
	if v.FlushAt != 0 {
		scheduled = slices.Concat(scheduled, []ScheduledFlush{{At: v.FlushAt}})
	}
	if len(scheduled) == 0 {
		return
	}
	old := NamespaceTable{Namespaces: before, lookup: newNamespaceLookup(before)}
	current := NamespaceTable{Namespaces: v.Namespaces, lookup: newNamespaceLookup(v.Namespaces)}
	for _, s := range scheduled {
		_, hadCache := old.RestrictToCaches(s.FlushScope)
		_, hasCache := current.RestrictToCaches(s.FlushScope)
		if hadCache && !hasCache {
			v.unschedule(s.FlushScope)
		}
	}
}

// unschedule cancels the delayed flush of exactly this scope. It keeps those of other scopes, even within this one,
// because another user may have scheduled them.
func (t *FlushTable) unschedule(scope FlushScope) {
	hasScope := func(s ScheduledFlush) bool { return s.Equals(scope) }
	t.ScheduledFlushes = slices.DeleteFunc(slices.Clone(t.ScheduledFlushes), hasScope)
	if scope.IsEverything() {
		t.FlushAt = 0
	}
}

// flushScope flushes a scope in the given epoch, or schedules that if at is not 0. It replaces the lists
// instead of modifying them, because earlier topologies share them.
func (t *FlushTable) flushScope(epoch kv.Epoch, scope FlushScope, at int64) {
	t.unschedule(scope)
	switch {
	case at == 0:
		before := *t
		for _, step := range scope.steps() {
			if step.IsSpared {
				t.replaceEntries(step.Prefix, before.entriesOf(step.Prefix))
			} else {
				t.flushPrefix(epoch, step.Prefix)
			}
		}
	case scope.IsEverything():
		t.FlushAt = at
	default:
		t.ScheduledFlushes = append(t.ScheduledFlushes, ScheduledFlush{FlushScope: scope, At: at})
	}
}

func (t *FlushTable) flushPrefix(epoch kv.Epoch, prefix []byte) {
	if len(prefix) == 0 {
		t.FlushEpoch = epoch
		t.LateWrites = causal.LateWrites{}
		t.FlushedPrefixes = nil
		return
	}
	t.replaceEntries(prefix, []FlushedPrefix{{Prefix: prefix, Epoch: epoch}})
	t.PrefixFlushEpoch = epoch
}

// entriesOf returns the entries that describe the keys with a prefix. The first is that of the prefix itself.
// The table need not be sealed.
func (t *FlushTable) entriesOf(prefix []byte) []FlushedPrefix {
	entries := []FlushedPrefix{{Prefix: prefix, Epoch: t.FlushEpoch, Late: t.LateWrites}}
	for _, f := range t.FlushedPrefixes {
		switch {
		case bytes.HasPrefix(prefix, f.Prefix): // The longest match comes last.
			entries[0].Epoch = f.Epoch
			entries[0].Late = f.Late
		case bytes.HasPrefix(f.Prefix, prefix):
			entries = append(entries, f)
		}
	}
	return entries
}

// replaceEntries replaces the entries that start with prefix.
func (t *FlushTable) replaceEntries(prefix []byte, entries []FlushedPrefix) {
	isCovered := func(f FlushedPrefix) bool { return bytes.HasPrefix(f.Prefix, prefix) }
	others := slices.DeleteFunc(slices.Clone(t.FlushedPrefixes), isCovered)
	byPrefix := func(f FlushedPrefix, prefix []byte) int { return bytes.Compare(f.Prefix, prefix) }
	pos, _ := slices.BinarySearchFunc(others, prefix, byPrefix)
	t.FlushedPrefixes = slices.Insert(others, pos, entries...)
}

// LastFlushEpoch returns the last epoch that changed which records are flushed.
func (t *FlushTable) LastFlushEpoch() kv.Epoch {
	return max(t.FlushEpoch, t.PrefixFlushEpoch, t.LateWritesEpoch)
}

// FlushOf returns the last flush that covered key. The topology must be sealed.
func (t *FlushTable) FlushOf(key []byte) causal.Flush {
	if len(t.FlushedPrefixes) > 0 {
		if pos := t.flushIndex.findPrefix(key); pos > 0 {
			f := &t.FlushedPrefixes[pos-1]
			return causal.Flush{Epoch: f.Epoch, Late: f.Late}
		}
	}
	return causal.Flush{Epoch: t.FlushEpoch, Late: t.LateWrites}
}

// FlushEpochOf returns the epoch of FlushOf.
func (t *FlushTable) FlushEpochOf(key []byte) kv.Epoch { return t.FlushOf(key).Epoch }

// IsFlushed reports whether a record of key that was accepted in epoch e has been flushed. For an
// always-writable key it ignores late writes; see FlushOf.
func (t *FlushTable) IsFlushed(key []byte, e kv.Epoch) bool {
	// The first comparison saves the lookup of the key for a record that is newer than all flushes.
	return e < max(t.FlushEpoch, t.PrefixFlushEpoch) && e < t.FlushEpochOf(key)
}

func newFlushIndex(list []FlushedPrefix) *prefixIndex {
	if len(list) == 0 {
		return nil
	}
	prefixes := make([][]byte, len(list))
	for i := range list {
		prefixes[i] = list[i].Prefix
	}
	return new(newPrefixIndex(prefixes))
}

// countPrefixFlushes counts each scheduled flush with the entries that it can add when it is due.
func (t *FlushTable) countPrefixFlushes() int {
	n := len(t.FlushedPrefixes)
	for _, s := range t.ScheduledFlushes {
		n += 1 + len(s.Parts)
	}
	return n
}

func (t *FlushTable) validateFlushes(epoch kv.Epoch) error {
	switch {
	case t.LastFlushEpoch() > epoch:
		return fmt.Errorf("flushed in future epoch %d", t.LastFlushEpoch())
	case t.countPrefixFlushes() > MaxPrefixFlushes:
		return ErrTooManyPrefixFlushes
	}
	var prev []byte
	for _, f := range t.FlushedPrefixes {
		hasInvalidEpoch := f.Epoch > max(t.FlushEpoch, t.PrefixFlushEpoch)
		if len(f.Prefix) > maxFlushPrefixLen || bytes.Compare(prev, f.Prefix) >= 0 || hasInvalidEpoch {
			return fmt.Errorf("flushed prefix %q is invalid or out of order", f.Prefix)
		}
		prev = f.Prefix
	}
	for _, s := range t.ScheduledFlushes {
		if s.IsEverything() || !s.isValid() || s.At <= 0 {
			return fmt.Errorf("the scheduled flush of prefix %q is invalid", s.Prefix)
		}
	}
	return nil
}
