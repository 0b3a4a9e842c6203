// Package offline exports the keys in the data directories of stopped nodes. It merges the stores
// in one pass, changes no file and starts no goroutines.
//
// A source is one store of one directory: a node's records or its hints. A copy is the state of one key
// in one source. Package disaster decides from the copies which version is the newest, and whether the
// key was deleted. A directory is an old copy if another directory knows a later state of its node.
package offline

import (
	"bytes"
	"cmp"
	"context"
	"math"
	"slices"

	"unkai/internal/base/humanize"
	"unkai/internal/core/causal"
	"unkai/internal/core/disaster"
	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
	"unkai/internal/core/observable"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// Options configures Export.
type Options struct {
	Dirs   []string
	Prefix []byte
	// Now is the time in Unix milliseconds up to which keys have expired.
	Now int64
	// OnProgress, if set, is called after each bucket.
	OnProgress func(done, buckets int, keys int64)
}

// Report describes the result of an export.
type Report struct {
	Keys int64
	// Problems describes the files that are missing or unreadable.
	Problems []string
	// Notes holds remarks that do not make the export incomplete.
	Notes []string
	// Uncovered lists the buckets of which no directory is a replica.
	Uncovered []int
	// MaybeStale lists the other buckets that have fewer than N-W+1 intact replicas among the directories.
	MaybeStale []int
	// Unreadable holds the keys of which no directory has a readable record.
	Unreadable humanize.KeySample
	// ProbablyDeleted holds the omitted keys that only outdated copies have.
	ProbablyDeleted humanize.KeySample
	// MaybeDeleted holds the exported keys that one replica has either missed or purged.
	MaybeDeleted humanize.KeySample
}

// IsComplete reports whether the export covers all buckets and has skipped nothing. A complete export can
// still hold outdated or deleted keys; see MaybeStale and MaybeDeleted.
func (r *Report) IsComplete() bool {
	return len(r.Problems)+len(r.Uncovered) == 0 && r.Unreadable.Count+r.ProbablyDeleted.Count == 0
}

// maxExamples limits each sample of keys. The number of keys has no limit, and the examples stay in memory.
const maxExamples = 10

// Export calls write with the newest version of each live key.
func Export(ctx context.Context, opts Options, write func(*kv.Listed) error) (*Report, error) {
	x := &exporter{opts: opts, write: write}
	defer x.closeDirs()
	if err := x.openDirs(); err != nil {
		return nil, err
	}
	for b := range x.buckets {
		if err := x.exportBucket(ctx, kv.Bucket(b)); err != nil {
			return nil, err
		}
		if opts.OnProgress != nil {
			opts.OnProgress(b+1, x.buckets, x.report.Keys)
		}
	}
	for _, s := range x.sources {
		x.report.Problems = append(x.report.Problems, s.describeDamage()...)
	}
	return &x.report, nil
}

type exporter struct {
	opts   Options
	write  func(*kv.Listed) error
	report Report

	dirs    []*nodeDir
	sources []*source
	top     *topology.Topology // The newest one; nil if none is readable
	buckets int
	flushes *topology.Topology // top after its due flushes
}

// exportBucket merges the sources' records of one bucket in key order.
func (x *exporter) exportBucket(ctx context.Context, b kv.Bucket) error {
	var copies keyCopies
	// If Quorum intact replicas lack a strong key, package disaster can conclude that the key was deleted. A Quorum
	// of 0 disables that rule. It stays 0 if a store comes without its data directory, because that store may hold
	// keys that a recovery gave up. The replicas lack those keys although no client deleted them.
	if x.top != nil && !slices.ContainsFunc(x.dirs, func(d *nodeDir) bool { return d.files == nil }) {
		copies.Quorum = disaster.QuorumOf(x.top, b)
	}
	for _, s := range x.sources {
		s.startBucket(x.top, b)
	}
	for {
		if err := ctx.Err(); err != nil {
			return err
		}
		key, ok := x.findNextKey(b)
		if !ok {
			strongQuorum := cmp.Or(copies.Quorum, math.MaxInt) // An unknown quorum is never met
			x.reportCoverage(b, max(strongQuorum, x.countEventualQuorum(b)))
			return nil
		}
		isWanted := x.mayHoldWantedKey(key.Key)
		copies.reset()
		for _, s := range x.sources {
			s.takeCopy(&key, isWanted, &copies)
		}
		if isWanted {
			if err := x.exportKey(&key, &copies); err != nil {
				return err
			}
		}
	}
}

// findNextKey returns the lowest key of a bucket that some source has yet to deliver.
func (x *exporter) findNextKey(b kv.Bucket) (key store.Entry, ok bool) {
	for _, s := range x.sources {
		if s.hasNext && s.next.Bucket == b && (!ok || compareKeys(&s.next.Entry, &key) < 0) {
			key, ok = s.next.Entry, true
		}
	}
	return key, ok
}

func compareKeys(a, b *store.Entry) int {
	return cmp.Or(cmp.Compare(a.Hash, b.Hash), bytes.Compare(a.Key, b.Key))
}

func (x *exporter) exportKey(key *store.Entry, copies *keyCopies) error {
	var flush causal.Flush
	if x.flushes != nil {
		flush = x.flushes.FlushOf(key.Key)
	}
	resolve := copies.resolveStrong
	if x.isEventual(key.Key, copies) {
		resolve = copies.resolveEventual
	}
	items, verdict := resolve(flush)
	items = slices.DeleteFunc(items, func(it kv.Item) bool { return it.Expiry != 0 && it.Expiry <= x.opts.Now })
	if len(items) == 0 {
		if copies.hasOnlyUnreadable() {
			x.report.Unreadable.Add(key.Key, maxExamples)
		}
		return nil
	}
	switch verdict {
	case disaster.ProbablyDeleted:
		x.report.ProbablyDeleted.Add(key.Key, maxExamples)
	case disaster.MaybeDeleted:
		x.report.MaybeDeleted.Add(key.Key, maxExamples)
	}
	if !verdict.Survives() {
		return nil
	}
	if x.mayBeGroup(key.Key) && (x.top != nil || items[0].Flags == hashtag.Flags) {
		return x.writeMembers(key, &items[0])
	}
	return x.writeIfWanted(&kv.Listed{Key: key.Key, Hash: key.Hash, Item: items[0], Siblings: items[1:]})
}

// mayBeGroup reports whether a record has the name of a group. Without a topology, its flags must confirm that.
func (x *exporter) mayBeGroup(record []byte) bool {
	if x.top != nil {
		return x.top.IsGroupName(record)
	}
	_, ok := hashtag.CutScope(record)
	return ok
}

// mayHoldWantedKey reports whether a record can hold a key with the export's prefix.
func (x *exporter) mayHoldWantedKey(record []byte) bool {
	if bytes.HasPrefix(record, x.opts.Prefix) {
		return true
	}
	scope, _ := hashtag.CutScope(record)
	return x.mayBeGroup(record) && bytes.HasPrefix(x.opts.Prefix, scope)
}

// writeMembers writes the live keys of a group.
func (x *exporter) writeMembers(record *store.Entry, item *kv.Item) error {
	group, err := hashtag.Decode(item)
	if err != nil {
		x.report.Unreadable.Add(record.Key, maxExamples)
		return nil
	}
	group.RemoveExpired(x.opts.Now)
	for _, m := range group.Members {
		if err := x.writeIfWanted(&kv.Listed{Key: m.Key, Hash: record.Hash, Item: m.Item}); err != nil {
			return err
		}
	}
	return nil
}

// writeIfWanted writes a key if it has the export's prefix, and a value other than a placeholder. A placeholder is the
// empty item that 'mg KEY N30' creates while its client computes the value. After an import, clients would take it for
// a value.
func (x *exporter) writeIfWanted(key *kv.Listed) error {
	if !bytes.HasPrefix(key.Key, x.opts.Prefix) || !observable.RemovePlaceholders(key) {
		return nil
	}
	x.report.Keys++
	return x.write(key)
}

// isEventual reports whether a key is always-writable. Without a topology, its records decide.
func (x *exporter) isEventual(key []byte, copies *keyCopies) bool {
	if x.top == nil {
		return copies.looksEventual()
	}
	return x.top.IsEventual(key)
}

// reportCoverage reports a bucket that no directory is a replica of, or that has fewer intact replicas
// than quorum.
func (x *exporter) reportCoverage(b kv.Bucket, quorum int) {
	intact, isCovered := 0, x.top == nil
	for _, s := range x.sources {
		if s.isReplica && !s.dir.isOldCopy() {
			isCovered = true
		}
		if s.findCondition() == disaster.Intact && !s.hasUnreadable {
			intact++
		}
	}
	switch {
	case !isCovered:
		x.report.Uncovered = append(x.report.Uncovered, int(b))
	case intact < quorum:
		x.report.MaybeStale = append(x.report.MaybeStale, int(b))
	}
}

// countEventualQuorum returns how many replicas together have every write that reached W replicas, in the
// always-writable namespaces that the export includes. An acknowledged write may have reached fewer.
func (x *exporter) countEventualQuorum(b kv.Bucket) (quorum int) {
	if x.top == nil {
		return 0
	}
	for i := range x.top.Namespaces {
		ns := &x.top.Namespaces[i]
		isIncluded := bytes.HasPrefix([]byte(ns.Prefix), x.opts.Prefix) || ns == x.top.Namespace(x.opts.Prefix)
		if isIncluded && x.top.Mode(ns) == topology.Eventual {
			quorum = max(quorum, len(x.top.ReplicaSets[b].Replicas)-ns.W+1)
		}
	}
	return quorum
}
