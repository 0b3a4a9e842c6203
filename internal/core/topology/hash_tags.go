package topology

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
	"unkai/internal/core/rediskey"
)

// This file maps keys to groups (package hashtag) and back, and rejects the settings that cannot work with groups.
// The methods that take a key need a sealed topology (Topology.Seal).

// Errors of hash tags.
var (
	// ErrIndexOverGroups reports that an index would cover keys whose values it cannot see.
	ErrIndexOverGroups = errors.New("an index cannot cover keys of a namespace with --hash-tags")
	// ErrFlushSplitsGroups reports that a flush, which hides whole records, covers only some keys of a group.
	ErrFlushSplitsGroups = errors.New("a delayed flush cannot cover only a part of a namespace with --hash-tags")
)

// HasHashTags reports whether any namespace has hash tags. The topology must be sealed.
func (t *NamespaceTable) HasHashTags() bool { return t.lookup != nil && t.lookup.hasHashTags }

// groupingNamespace returns the namespace in whose groups key is stored, or nil if key has its own record.
func (t *NamespaceTable) groupingNamespace(key []byte) *Namespace {
	if !t.HasHashTags() {
		return nil
	}
	ns := t.Namespace(key)
	if ns != nil && ns.Change != nil && ns.Change.New { // Its creation can still be cancelled
		ns = t.parentNamespace(ns.Prefix)
	}
	if !hasHashTags(ns) {
		return nil
	}
	return ns
}

func hasHashTags(ns *Namespace) bool { return ns != nil && ns.HashTags }

// IsGrouped reports whether key is stored in a group.
func (t *NamespaceTable) IsGrouped(key []byte) bool { return t.groupingNamespace(key) != nil }

// GroupOf returns the name of the group in which key is stored, or nil if key has its own record. A client's
// key that has the form of a group's name is stored in a group too, so no client can address a group's record.
func (t *NamespaceTable) GroupOf(key []byte) []byte {
	ns := t.groupingNamespace(key)
	if ns == nil {
		return nil
	}
	return hashtag.GroupName(key, len(ns.Prefix))
}

// RecordOf returns the key of the record in which key is stored.
func (t *NamespaceTable) RecordOf(key []byte) []byte {
	if name := t.GroupOf(key); name != nil {
		return name
	}
	return key
}

// IsGroupName reports whether the record with this key holds a group. Any other record in a namespace with
// hash tags predates the setting, and has been deleted or flushed, or has expired.
func (t *NamespaceTable) IsGroupName(record []byte) bool {
	ns := t.groupingNamespace(record)
	return ns != nil && hashtag.IsGroupName(record, len(ns.Prefix))
}

// DecodeGroup returns the keys in a group's record, with the CAS uniques that clients see. record.CAS must be
// the result of View.VisibleCAS. A recovery can replace the uniques of earlier items, because a lost write may
// have changed an item. A unique that a client still holds must then not match.
func (v *View) DecodeGroup(record *kv.Item) (hashtag.Group, error) {
	g, err := hashtag.Decode(record)
	if v.Recovery.IsReplacement(record.CAS) { // No member has changed since the recovery
		for i := range g.Members {
			item := &g.Members[i].Item
			item.CAS = v.Recovery.replaceCAS(item.CAS)
		}
	}
	return g, err
}

// HasDeletesSinceLoss reports whether a member of g may have been deleted after a data loss that the operator
// has yet to acknowledge. The merge of a backup must not undo such a delete. Members have no tombstones, so the
// delete records the epoch of the loss in g.LossEpoch.
func (v *View) HasDeletesSinceLoss(g *hashtag.Group) bool {
	return v.DataLoss.Epoch != 0 && g.LossEpoch >= v.DataLoss.Epoch
}

// RecordPrefixes returns the prefixes of all records that can hold a key with one of the given prefixes.
// Such a record may hold other keys too.
func (t *NamespaceTable) RecordPrefixes(prefixes [][]byte) [][]byte {
	records := slices.Clip(prefixes)
	for _, prefix := range prefixes {
		ns := t.groupingNamespace(prefix)
		if ns == nil || !splitsGroups(ns, prefix) {
			continue
		}
		names := hashtag.NamePrefix(hashtag.Scope(prefix, len(ns.Prefix)))
		if !slices.ContainsFunc(records, func(p []byte) bool { return bytes.Equal(p, names) }) {
			records = append(records, names)
		}
	}
	return records
}

// splitsGroups reports whether a prefix within ns can match some members of a group but not others.
func splitsGroups(ns *Namespace, prefix []byte) bool {
	return len(prefix) > len(hashtag.Scope(prefix, len(ns.Prefix)))
}

// changesLayout reports whether keys that move between two namespaces need other records. Either can be nil.
// Each namespace has its own groups, so that holds even if both have hash tags.
func changesLayout(from, to *Namespace) bool {
	if from != nil && to != nil && bytes.Equal(from.Prefix, to.Prefix) {
		return from.HashTags != to.HashTags
	}
	return hasHashTags(from) || hasHashTags(to)
}

// mayHaveHashTags reports whether the namespace has hash tags, now or after its pending change.
func (ns *Namespace) mayHaveHashTags() bool {
	return ns.HashTags || (ns.Change != nil && ns.Change.HashTags)
}

// enclosingGroupings returns the namespaces with hash tags to which the key prefix belongs, now or after the
// pending change. The topology need not be sealed.
func (t *NamespaceTable) enclosingGroupings(prefix []byte) (out []*Namespace) {
	for i := len(t.Namespaces) - 1; i >= 0; i-- { // The longest match comes last.
		ns := &t.Namespaces[i]
		if !bytes.HasPrefix(prefix, ns.Prefix) {
			continue
		}
		if ns.mayHaveHashTags() {
			out = append(out, ns)
		}
		sharesKeysWithParent := ns.Change != nil && (ns.Change.New || ns.Change.Removed)
		if !sharesKeysWithParent {
			break
		}
	}
	return out
}

// checkFlushOfGroups returns an error if a flush would cover only a part of a group.
func (t *NamespaceTable) checkFlushOfGroups(scope FlushScope) error {
	for _, step := range scope.steps() {
		// Such a step spares all Redis databases except 0. It splits no group, because none spans two databases.
		if step.IsSpared && string(step.Prefix) == rediskey.ReservedPrefix {
			continue
		}
		for _, ns := range t.enclosingGroupings(step.Prefix) {
			if splitsGroups(ns, step.Prefix) {
				return fmt.Errorf("%w: prefix %q is longer than namespace %q; flush without a delay, or give the prefix its own namespace",
					ErrFlushSplitsGroups, step.Prefix, ns.Prefix)
			}
		}
	}
	return nil
}

// checkIndexOfGroups returns an error if an index would cover a key in a group.
func (t *NamespaceTable) checkIndexOfGroups(index *Index) error {
	covered := t.enclosingGroupings(index.Prefix)
	for i := range t.Namespaces {
		if ns := &t.Namespaces[i]; ns.mayHaveHashTags() && bytes.HasPrefix(ns.Prefix, index.Prefix) {
			covered = append(covered, ns)
		}
	}
	if len(covered) == 0 {
		return nil
	}
	return fmt.Errorf("%w: the index on field %q of prefix %q overlaps namespace %q; use prefixes that do not overlap",
		ErrIndexOverGroups, index.Field, index.Prefix, covered[0].Prefix)
}

// checkGroups returns an error if an index or a delayed flush would miss keys because they are in groups.
func (t *Topology) checkGroups() error {
	if !slices.ContainsFunc(t.Namespaces, func(ns Namespace) bool { return ns.mayHaveHashTags() }) {
		return nil
	}
	for i := range t.Indexes {
		if err := t.checkIndexOfGroups(&t.Indexes[i]); err != nil {
			return err
		}
	}
	for _, s := range t.ScheduledFlushes {
		if err := t.checkFlushOfGroups(s.FlushScope); err != nil {
			return err
		}
	}
	return nil
}

// checkHashTags validates a namespace that has hash tags.
func (v *View) checkHashTags(prefix []byte, mode Mode) error {
	switch {
	case mode != Strong:
		return fmt.Errorf("namespace %q: --hash-tags requires strong keys; use --hash-tags=false, or quorums with R+W > N and W > N/2",
			prefix)
	case len(prefix) > hashtag.MaxPrefixLen:
		return fmt.Errorf("the prefix is %d bytes long, but the maximum with --hash-tags is %d",
			len(prefix), hashtag.MaxPrefixLen)
	}
	return nil
}
