package topology

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"unkai"
	"unkai/internal/core/causal"
)

// FlushTable records the past and the scheduled flushes.
//
// A flush deletes no record. It starts a new epoch, and hides the records that were accepted in earlier ones until
// the sweeper removes them.
type FlushTable struct {
	// FlushEpoch is the epoch of the last flush_all. Records accepted in earlier epochs count as
	// deleted. Use FlushEpochOf for a key, because its prefix may have been flushed since.
	FlushEpoch unkai.Epoch `json:"flushed"`
	// FlushAt is when a delayed flush_all is due, in Unix milliseconds, or 0.
	FlushAt int64 `json:"flush_at,omitempty"`
	// FlushedPrefixes are sorted by prefix. PrefixFlushEpoch is the epoch of the last such flush.
	FlushedPrefixes  []FlushedPrefix  `json:"flushed_prefixes,omitempty"`
	PrefixFlushEpoch unkai.Epoch      `json:"prefix_flush_epoch,omitempty"`
	ScheduledFlushes []ScheduledFlush `json:"scheduled_flushes,omitempty"`
	// LateWrites belongs to FlushEpoch. LateWritesEpoch is the last epoch in which any flush got late
	// writes.
	LateWrites      causal.LateWrites `json:"late,omitzero"`
	LateWritesEpoch unkai.Epoch       `json:"late_epoch,omitempty"`
	// WriteBounds keeps a value that an earlier flush has removed from counting as a late write. It is the source of
	// LateWrites.Bounds for the next flush.
	WriteBounds causal.SeatBounds `json:"write_bounds,omitempty"`

	flushIndex *prefixIndex // Of FlushedPrefixes; set by Seal
}

// FlushedPrefix hides the records with a key prefix that were accepted before Epoch. It is
// independent of namespaces, and remains until a flush of the same or a shorter prefix replaces it.
// Among the entries that match a key, the longest prefix therefore has the highest epoch.
type FlushedPrefix struct {
	Prefix []byte            `json:"prefix"`
	Epoch  unkai.Epoch       `json:"epoch"`
	Late   causal.LateWrites `json:"late,omitzero"`
}

// ScheduledFlush is a delayed flush of a prefix. At is in Unix milliseconds.
type ScheduledFlush struct {
	Prefix []byte `json:"prefix"`
	At     int64  `json:"at"`
}

// MaxPrefixFlushes limits FlushedPrefixes and ScheduledFlushes together. Both are stored and sent with the
// topology.
const MaxPrefixFlushes = 4096

// Reasons why a prefix cannot be flushed.
var (
	ErrPrefixFlushUnsupported = errors.New(
		"the earlier release cannot flush a prefix: upgrade all nodes and gateways, and run 'unkai upgrade finish'")
	ErrTooManyPrefixFlushes = errors.New(
		"the cluster has too many flushed prefixes: flush a shorter prefix that covers some of them")
)

// Flush implements flush_all: it starts an epoch in which all earlier records count as deleted.
func (t *Topology) Flush() Topology {
	next := t.cloneNext()
	next.flushAll(next.Epoch)
	return next
}

// ScheduleFlush schedules a flush_all for a time in Unix milliseconds.
func (t *Topology) ScheduleFlush(at int64) Topology {
	next := t.cloneNext()
	next.FlushAt = at
	return next
}

// FlushPrefix is Flush for the keys with a prefix, or ScheduleFlush if at is not 0. It replaces a
// scheduled flush of the same prefix.
func (t *Topology) FlushPrefix(prefix []byte, at int64) (Topology, error) {
	if err := t.CheckPrefixFlush(prefix, at, MaxPrefixFlushes); err != nil {
		return Topology{}, err
	}
	next := t.cloneNext()
	next.flushPrefix(next.Epoch, slices.Clone(prefix), at)
	return next, nil
}

// CheckPrefixFlush returns an error if FlushPrefix would fail, or would raise the number of flushed
// and scheduled prefixes above limit.
func (v *View) CheckPrefixFlush(prefix []byte, at int64, limit int) error {
	if v.FeatureLevel() < PrefixFlushLevel {
		return ErrPrefixFlushUnsupported
	}
	if !isValidFlushPrefix(prefix) {
		return fmt.Errorf("the prefix to flush must have 1 to %d bytes", unkai.MaxKeyLen)
	}
	if err := v.checkFlushOfGroups(prefix); err != nil {
		return err
	}
	trial := v.FlushTable
	trial.flushPrefix(v.Epoch, prefix, at)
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
			next.flushPrefix(next.Epoch, s.Prefix, 0)
		}
	}
	if t.FlushAt != 0 && t.FlushAt <= now {
		next.flushAll(next.Epoch)
	}
	return next, true
}

func (t *FlushTable) flushAll(epoch unkai.Epoch) {
	t.FlushEpoch = epoch
	t.LateWrites = causal.LateWrites{}
	t.FlushAt = 0
	t.FlushedPrefixes = nil
}

// flushPrefix flushes prefix in the given epoch, or schedules that if at is not 0. It replaces the lists
// instead of modifying them, because earlier topologies share them.
func (t *FlushTable) flushPrefix(epoch unkai.Epoch, prefix []byte, at int64) {
	isReplaced := func(s ScheduledFlush) bool { return bytes.Equal(s.Prefix, prefix) }
	t.ScheduledFlushes = slices.DeleteFunc(slices.Clone(t.ScheduledFlushes), isReplaced)
	if at != 0 {
		t.ScheduledFlushes = append(t.ScheduledFlushes, ScheduledFlush{Prefix: prefix, At: at})
		return
	}
	isCovered := func(f FlushedPrefix) bool { return bytes.HasPrefix(f.Prefix, prefix) }
	others := slices.DeleteFunc(slices.Clone(t.FlushedPrefixes), isCovered)
	byPrefix := func(f FlushedPrefix, prefix []byte) int { return bytes.Compare(f.Prefix, prefix) }
	pos, _ := slices.BinarySearchFunc(others, prefix, byPrefix)
	t.FlushedPrefixes = slices.Insert(others, pos, FlushedPrefix{Prefix: prefix, Epoch: epoch})
	t.PrefixFlushEpoch = epoch
}

// LastFlushEpoch returns the last epoch that changed which records are flushed.
func (t *FlushTable) LastFlushEpoch() unkai.Epoch {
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
func (t *FlushTable) FlushEpochOf(key []byte) unkai.Epoch { return t.FlushOf(key).Epoch }

// IsFlushed reports whether a record of key that was accepted in epoch e has been flushed. For an
// always-writable key it ignores late writes; see FlushOf.
func (t *FlushTable) IsFlushed(key []byte, e unkai.Epoch) bool {
	return e < t.FlushEpoch || (e < t.PrefixFlushEpoch && e < t.FlushEpochOf(key))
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

func (t *FlushTable) countPrefixFlushes() int {
	return len(t.FlushedPrefixes) + len(t.ScheduledFlushes)
}

func isValidFlushPrefix(prefix []byte) bool { return len(prefix) > 0 && len(prefix) <= unkai.MaxKeyLen }

func (t *FlushTable) validateFlushes(epoch unkai.Epoch) error {
	switch {
	case t.LastFlushEpoch() > epoch:
		return fmt.Errorf("flushed in future epoch %d", t.LastFlushEpoch())
	case t.countPrefixFlushes() > MaxPrefixFlushes:
		return ErrTooManyPrefixFlushes
	}
	var prev []byte
	for _, f := range t.FlushedPrefixes {
		hasInvalidEpoch := f.Epoch <= t.FlushEpoch || f.Epoch > t.PrefixFlushEpoch
		if !isValidFlushPrefix(f.Prefix) || bytes.Compare(prev, f.Prefix) >= 0 || hasInvalidEpoch {
			return fmt.Errorf("flushed prefix %q is invalid or out of order", f.Prefix)
		}
		prev = f.Prefix
	}
	for _, s := range t.ScheduledFlushes {
		if !isValidFlushPrefix(s.Prefix) || s.At <= 0 {
			return fmt.Errorf("the scheduled flush of prefix %q is invalid", s.Prefix)
		}
	}
	return nil
}
