package listing

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
	"unkai/internal/core/topology"
)

const (
	// maxRead and maxReadBytes limit the number and approximate size of the keys read in one batch.
	// The values of a batch are in memory together.
	maxRead      = 256
	maxReadBytes = 1 << 20
)

// queryPager builds one page of keys whose values match the conditions. Replicas return candidates
// from their indexes. The pager reads each candidate as a client would, and tests the conditions on
// the value.
//
// A query is broad if so many index entries match that a scan of all keys is cheaper (Lister.entryBudget). A sparse
// listing uses a queryPager without conditions to find a rare prefix (sparse.go).
type queryPager struct {
	pager
	where         []terms.Condition
	hasUnreadable bool // The query covers a value that no index can read, and so may miss a match
}

func (f *queryPager) buildPage(ctx context.Context) (kv.Page, error) {
	next, err := f.fillPage(ctx)
	switch {
	case err != nil:
		return kv.Page{}, err
	case f.isFull():
		// Put the cursor right after the last key. The real scan position would reveal how many
		// other keys match, including keys that the client is not permitted to read.
		// No key is skipped, because a full page still takes all keys with its last hash (endsBefore).
		next = f.out[len(f.out)-1].Hash + 1
		if next > f.query.Last {
			next = 0
		}
	}
	return kv.Page{Keys: f.out, Next: next, Done: next == 0, HasUnindexed: f.hasUnreadable}, nil
}

// fillPage adds matching keys until the page is full or its slot expires. It returns the hash at
// which to continue, or 0 at the end.
func (f *queryPager) fillPage(ctx context.Context) (next uint64, err error) {
	cacheKey := fmt.Sprintf("%d %q %q", f.limit, f.query.Where, f.query.Prefixes)
	cursor := f.query.First
	for {
		if f.broadQueries.isBroad(cacheKey) {
			return f.fillByFullScan(ctx, cursor)
		}
		found, err := f.awaitCandidates(ctx, cursor)
		if err != nil {
			return 0, err
		}
		f.hasUnreadable = f.hasUnreadable || found.hasUnreadable
		if found.tooMany {
			f.broadQueries.markBroad(cacheKey)
			continue
		}
		next, err := f.readCandidates(ctx, &found)
		switch {
		case err != nil:
			return 0, err
		case next == 0 && found.covered >= f.query.Last:
			return 0, nil
		case next == 0:
			next = found.covered + 1
		}
		cursor = next
		if f.isFull() || f.slot.hasExpired() {
			return cursor, nil
		}
	}
}

// awaitCandidates waits for a slot, and retries fetchCandidates. It releases the slot between attempts, so that a
// query of an index that is being built does not delay other queries.
// The first wait is outside the retries, so ErrBusy fails the page at once. The acquire in the loop does nothing while
// the page has its slot.
func (f *queryPager) awaitCandidates(ctx context.Context, cursor uint64) (found candidateSet, err error) {
	if err := f.slot.acquire(ctx, f.queryPages); err != nil {
		return found, err
	}
	err = withRetries(ctx, func(ctx context.Context) (err error) {
		if err := f.slot.acquire(ctx, f.queryPages); err != nil {
			return err
		}
		found, err = f.fetchCandidates(ctx, cursor)
		if err != nil {
			f.slot.release()
		}
		return err
	})
	return found, err
}

// resolveConditions returns the index and the term ranges for each condition.
func (f *queryPager) resolveConditions(table *topology.IndexTable) ([]indexCondition, error) {
	out := make([]indexCondition, len(f.where))
	for i := range f.where {
		c := &f.where[i]
		x := indexOf(table, c.Field, f.query.Prefixes)
		if x == nil {
			return nil, missingIndexError(table, c.Field, f.query.Prefixes)
		}
		out[i] = indexCondition{index: x.Number, terms: c.TermRanges()}
	}
	return out, nil
}

// indexOf returns the narrowest index on field that covers all prefixes, or nil.
func indexOf(table *topology.IndexTable, field string, prefixes [][]byte) (best *topology.Index) {
	for i := range table.Indexes {
		x := &table.Indexes[i]
		fits := len(x.Prefix) == 0 || len(prefixes) > 0
		for _, p := range prefixes {
			fits = fits && bytes.HasPrefix(p, x.Prefix)
		}
		if x.Field == field && fits && (best == nil || len(x.Prefix) > len(best.Prefix)) {
			best = x
		}
	}
	return best
}

// missingIndexError returns an error that tells the user how to query a field that has no suitable
// index.
func missingIndexError(table *topology.IndexTable, field string, prefixes [][]byte) error {
	var others []string
	for i := range table.Indexes {
		x := &table.Indexes[i] // Mention only indexes within the prefixes, which the client may read
		coversPrefix := func(p []byte) bool { return bytes.HasPrefix(x.Prefix, p) }
		within := len(prefixes) == 0 || slices.ContainsFunc(prefixes, coversPrefix)
		if x.Field == field && within {
			others = append(others, fmt.Sprintf("%q", x.Prefix))
		}
	}
	if len(others) > 0 {
		return fmt.Errorf("%w: field %q is indexed only for keys that start with %s; query that prefix",
			kv.ErrQuestion, field, strings.Join(others, " or "))
	}
	if strings.HasSuffix(field, "!") { // The condition a!=1 is parsed as an equality on the field "a!"
		return fmt.Errorf("%w: != is not supported, and field %q has no index; use one query with < and one with >",
			kv.ErrQuestion, field)
	}
	prefix := ""
	if len(prefixes) > 0 {
		prefix = string(prefixes[0])
	}
	return fmt.Errorf("%w: field %q has no index; create one with: unkai index add %s %s",
		kv.ErrQuestion, field, shellQuote(prefix), shellQuote(field))
}

// shellQuote quotes a word for a shell, and replaces unprintable characters with '?'.
func shellQuote(word string) string {
	plain := func(r rune) bool {
		isDigit := r >= '0' && r <= '9'
		isLetter := (r >= 'a' && r <= 'z') || (r >= 'A' && r <= 'Z')
		return isDigit || isLetter || strings.ContainsRune("_-.:/", r)
	}
	if word != "" && strings.IndexFunc(word, func(r rune) bool { return !plain(r) }) < 0 {
		return word
	}
	shown := strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, word)
	return "'" + strings.ReplaceAll(shown, "'", `'\''`) + "'"
}

// readCandidates reads the candidates and adds those that match, until the page is full. It returns
// the hash at which to continue, or 0 if it has read all of them.
// The candidates are complete up to the hash found.covered, so it ignores those above that hash.
func (f *queryPager) readCandidates(ctx context.Context, found *candidateSet) (next uint64, err error) {
	keys := found.keys
	for len(keys) > 0 && keys[0].hash <= found.covered {
		if f.endsBefore(keys[0].hash) {
			return keys[0].hash, nil
		}
		n, size := 0, 0
		maxKeys := min(len(keys), maxRead, max(f.limit, 1))
		for n < maxKeys && keys[n].hash <= found.covered && size < maxReadBytes {
			size += keys[n].size
			if f.View().IsGroupName(keys[n].key) { // Its value is read, but a sparse listing reports no size
				size += maxReadBytes / valueBatchSize
			}
			n++
		}
		var existing []kv.Listed
		err := withRetries(ctx, func(context.Context) (err error) {
			existing, err = f.readBatch(keys[:n])
			return err
		})
		if err != nil {
			return 0, err
		}
		for i := range existing {
			if f.endsBefore(existing[i].Hash) { // A group has filled the page
				return existing[i].Hash, nil
			}
			f.addIfMatches(&existing[i])
		}
		keys = keys[n:]
	}
	return 0, nil
}

// readBatch returns the candidates that exist. It replaces a group with its members.
func (f *queryPager) readBatch(keys []candidate) ([]kv.Listed, error) {
	top := f.View()
	// Clients cannot reach a record that remains from before its namespace got hash tags.
	keys = slices.DeleteFunc(slices.Clone(keys), func(c candidate) bool { return predatesGroups(top, c.key) })
	var b kv.Batch
	for i := range keys {
		op := b.Add()
		op.Key = keys[i].key
		op.NoBump = true
		op.Siblings = true
		op.Kept = true         // Conditions also match the terms that the client supplied
		if len(f.where) == 0 { // A sparse listing
			op.NoValue = true
			op.NoSize = true
			op.Siblings = f.query.Siblings
		}
		readWholeGroup(top, op)
	}
	b.Run(f.RunBatch)
	existing := make([]kv.Listed, 0, len(keys))
	for i := range b.Results {
		switch r := &b.Results[i]; r.Status {
		case kv.OK:
			existing = append(existing, kv.Listed{
				Key:      keys[i].key,
				Hash:     keys[i].hash,
				Item:     r.Item,
				Siblings: r.Siblings,
			})
		case kv.Miss:
		default:
			return nil, fmt.Errorf("cannot read a candidate key: %w", r.Err)
		}
	}
	return expandGroups(top, &f.query, RawValues, existing)
}

// addIfMatches adds a key to the page if it matches all conditions. It omits values and siblings
// that the client did not request.
func (f *queryPager) addIfMatches(listed *kv.Listed) {
	for i := range f.where {
		c := &f.where[i]
		siblingMatches := func(it kv.Item) bool { return c.Matches(it.Value) }
		if !c.Matches(listed.Item.Value) && !slices.ContainsFunc(listed.Siblings, siblingMatches) {
			// The replicas report the unreadable values that their indexes know of. That misses some, because a full
			// scan uses no index, and an index does not parse a long value.
			isUnreadable := func(it kv.Item) bool { return !terms.IsIndexable(it.Value) }
			f.hasUnreadable = f.hasUnreadable || isUnreadable(listed.Item) ||
				slices.ContainsFunc(listed.Siblings, isUnreadable)
			return
		}
	}
	if !f.query.Siblings && len(listed.Siblings) > 0 {
		f.keepMatchingSibling(listed)
	}
	_, value := terms.SplitRawValue(listed.Item.Value)
	listed.Size = len(value)
	if !f.query.Values {
		listed.Item.Value = nil
	}
	f.addKey(listed)
}

// keepMatchingSibling reduces a key to the first of its values that satisfies all conditions. Each condition may match
// a different sibling, so that none satisfies all. It then keeps listed.Item, which a plain get would return.
func (f *queryPager) keepMatchingSibling(listed *kv.Listed) {
	all := slices.Concat([]kv.Item{listed.Item}, listed.Siblings)
	matchesAll := func(it kv.Item) bool {
		return !slices.ContainsFunc(f.where, func(c terms.Condition) bool { return !c.Matches(it.Value) })
	}
	i := max(slices.IndexFunc(all, matchesAll), 0)
	listed.Item = all[i]
	listed.Item.CAS = causal.SiblingCAS(all[i].CAS, i, len(all))
	listed.Siblings = nil
}

// fillByFullScan is like fillPage, but lists and filters all keys. It serves queries that are too
// broad for an index. Such a query costs as much as a listing, so it takes the slot of one.
func (f *queryPager) fillByFullScan(ctx context.Context, cursor uint64) (next uint64, err error) {
	for n := 2 * max(f.limit, 1); ; n = min(2*n, maxLimit) {
		all := f.query
		all.First = cursor
		all.Values = true
		all.Siblings = true
		p := pager{Lister: f.Lister, query: all, space: f.space, slot: f.slot, limit: min(n, maxLimit), bytes: maxBytes}
		page, err := p.buildInSlot(ctx, f.listingPages)
		if err != nil {
			return 0, err
		}
		for i := range page.Keys {
			listed := &page.Keys[i]
			if f.endsBefore(listed.Hash) {
				return listed.Hash, nil
			}
			f.addIfMatches(listed)
		}
		cursor = page.Next
		if page.Done || f.isFull() || f.slot.hasExpired() {
			return cursor, nil // 0 at the end
		}
	}
}

// broadQueryCache remembers the queries that need a full scan, so that their later pages skip the
// index.
type broadQueryCache struct {
	mu        sync.Mutex
	expiresAt map[string]time.Time
}

const (
	// maxBroadQueries is the size at which the cache is emptied. Clients choose the queries, so the cache
	// needs a bound.
	maxBroadQueries = 64
	// broadQueryTTL runs from a query's last page. Entries expire because fewer keys may match
	// later.
	broadQueryTTL = time.Minute
)

func (b *broadQueryCache) isBroad(cacheKey string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	found := time.Now().Before(b.expiresAt[cacheKey])
	if found {
		b.expiresAt[cacheKey] = time.Now().Add(broadQueryTTL)
	}
	return found
}

func (b *broadQueryCache) markBroad(cacheKey string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.expiresAt == nil || len(b.expiresAt) == maxBroadQueries {
		b.expiresAt = map[string]time.Time{}
	}
	b.expiresAt[cacheKey] = time.Now().Add(broadQueryTTL)
}
