package listing

import (
	"bytes"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// An index cannot read a value that is not JSON and has no explicit terms. It gives such a value an entry of its own
// kind (terms.UnreadableTerm), so that a query can report that it may have missed a match.

// maxUnreadableChecks limits the stale entries that one query looks up. With more, the query reports that it may
// have missed a match, until the garbage collector has removed them.
const maxUnreadableChecks = 256

// hasUnreadable reports whether this node stores a live value that the query covers and its indexes cannot read.
func (l *Lister) hasUnreadable(q *queryRequest) (bool, error) {
	top := l.Topology()
	// Any one of the query's indexes will do. Each covers all its keys, and the same values are unreadable for each.
	i := slices.IndexFunc(top.Indexes, func(x topology.Index) bool { return x.Number == q.conditions[0].index })
	if i < 0 {
		return false, nil
	}
	index := &top.Indexes[i]
	prefixes := q.prefixes
	if len(prefixes) == 0 {
		prefixes = [][]byte{nil}
	}
	checks := 0
	for _, prefix := range prefixes {
		r := terms.UnreadableRange(bytes.TrimPrefix(prefix, index.Prefix))
		from := store.Candidate{Term: store.Term{Index: index.Number, Value: r.First}}
		var hashes []uint64 // No record is read while the index is being scanned
		for e, err := range l.Indexes.Candidates(from, store.Term{Index: index.Number, Value: r.Last}) {
			if err != nil {
				return false, err
			}
			hashes = append(hashes, e.Hash)
			checks++
			if checks > maxUnreadableChecks {
				return true, nil
			}
		}
		for _, hash := range hashes {
			if l.isUnreadable(&top.View, hash, prefix) {
				return true, nil
			}
		}
	}
	return false, nil
}

// isUnreadable reports whether a key with this hash and prefix has an unreadable value. A record that this node
// cannot read counts as one.
func (l *Lister) isUnreadable(top *topology.View, hash uint64, prefix []byte) (found bool) {
	b := top.Space().Bucket(hash)
	if !slices.Contains(top.Route(b).Members, l.Self) {
		return false
	}
	isLiveAndUnreadable := func(it kv.Item) bool {
		return (it.Expiry == 0 || it.Expiry > l.Now()) && !terms.IsIndexable(it.Value)
	}
	options := replica.ScanOptions{
		Purpose: replica.ScanForListing,
		Ranges:  []store.HashRange{{First: hash, Last: hash}},
	}
	err := l.Replica.Scan(b, options, func(e *store.Entry, _ bool) bool {
		rec := &e.Record
		switch {
		case !bytes.HasPrefix(e.Key, prefix):
		case len(rec.CausalMeta) > 0:
			state, err := store.DecodeCausal(rec)
			found = err != nil || slices.ContainsFunc(state.Siblings(nil, top.FlushOf(e.Key)), isLiveAndUnreadable)
		case rec.Kind() == store.KindItem && !top.IsFlushed(e.Key, rec.Epoch):
			found = isLiveAndUnreadable(rec.Item)
		}
		return !found
	})
	return found || err != nil
}
