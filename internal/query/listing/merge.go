package listing

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/register"
	"unkai/internal/core/topology"
)

const (
	// maxDiffer is the number of differing keys above which the remaining replicas are called too,
	// because one of those that responded has probably been down.
	maxDiffer = 64
	// readBatchSize is the number of keys read in one batch, and valueBatchSize the same with values.
	// Values can be large, so their batches are smaller.
	readBatchSize  = 64
	valueBatchSize = 8
)

// bucketListing lists the keys of one bucket. It merges the replicas' responses key by key, and reads the uncertain
// keys.
//
// With needsAll, every replica must respond. The listing then returns, without an item, each always-writable key
// that may exist on any replica. A prefix delete uses this (package bulkdelete).
type bucketListing struct {
	*Lister
	purpose
	query     *kv.List
	request   listRequest // With the prefixes of records
	bucket    kv.Bucket
	top       *topology.View
	route     *topology.Route
	strong    bool        // The request may cover strong keys
	eventual  bool        // The request may cover always-writable keys
	needsAll  bool        // Every member must respond
	tried     quorum.Mask // Members that were called
	responded quorum.Mask // Those of them that succeeded
	hasValues bool        // A replica has returned the values
	replies   [][]byte    // By member, without the status byte
	errs      []error     // By member
}

func (l *Lister) newBucketListing(query *kv.List, q *listRequest, use purpose) *bucketListing {
	top := l.View()
	b := top.Space().Bucket(q.hashes.First)
	bl := &bucketListing{
		Lister: l, purpose: use, query: query, request: *q,
		bucket: b, top: top, route: top.Route(b), needsAll: query.AllReplicas,
	}
	bl.request.prefixes = top.RecordPrefixes(q.prefixes)
	bl.strong, bl.eventual = consistencyModes(top, q.prefixes)
	bl.errs, bl.replies = make([]error, len(bl.route.Members)), make([][]byte, len(bl.route.Members))
	return bl
}

// chooseFlags returns the flags of a request. isValueSource is true for the replica that is to return the values.
// The other replicas send no values. With countValues, they still count them against the byte limit, so that identical
// replicas end their responses at the same key. omitSizes lets a replica report the sizes as 0.
func chooseFlags(query *kv.List, content Content, isValueSource bool) byte {
	switch {
	case content == ValueDigests && isValueSource:
		return wantValues | wantDigests
	case content == ValueDigests:
		return omitSizes
	case query.Values && isValueSource:
		return countValues | wantValues
	case query.Values:
		return countValues
	case query.KeysOnly:
		return omitSizes
	}
	return 0
}

func (p *pager) listBucket(ctx context.Context, q *listRequest) (out bucketResult) {
	out.err = withRetries(ctx, func(ctx context.Context) (err error) {
		out.keys, out.covered, err = p.newBucketListing(&p.query, q, p.purpose).listKeys(ctx)
		return err
	})
	return out
}

type mergeResult struct {
	keys      []kv.Listed // In hash order; uncertain keys have no item yet
	uncertain []int       // Indexes of the keys that need a quorum read
	differ    int         // Number of keys that are uncertain because replicas differ
	covered   uint64      // keys is complete up to this hash
}

// listKeys returns the matching keys, and the hash up to which they are complete.
// It first collects at least max(R, W) responses for strong keys, and calls every reachable replica for
// always-writable keys.
func (bl *bucketListing) listKeys(ctx context.Context) ([]kv.Listed, uint64, error) {
	if err := bl.collectResponses(ctx, false /* callAll */); err != nil {
		return nil, 0, err
	}
	m, err := bl.mergeResponses()
	if err == nil && m.differ > maxDiffer && bl.nextTargets(true /* callAll */) != 0 {
		if err = bl.collectResponses(ctx, true /* callAll */); err == nil {
			m, err = bl.mergeResponses()
		}
	}
	if err == nil {
		err = bl.finalizeKeys(&m)
	}
	return m.keys, m.covered, err
}

func (bl *bucketListing) mergeResponses() (m mergeResult, err error) {
	m.covered = bl.request.hashes.Last
	var cursors []*recordCursor
	mostRecords := 0
	for i, reply := range bl.replies {
		if !bl.responded.Has(i) {
			continue
		}
		r, err := newRecordCursor(i, reply)
		if err != nil {
			return m, err
		}
		cursors = append(cursors, r)
		m.covered = min(m.covered, r.covered)
		mostRecords = max(mostRecords, r.left+1)
	}
	m.keys = make([]kv.Listed, 0, mostRecords) // The replicas usually have the same keys
	for {
		var smallest *record
		for _, r := range cursors {
			if !r.ended && (smallest == nil || r.current.compare(smallest) < 0) {
				smallest = &r.current
			}
		}
		if smallest == nil || smallest.hash > m.covered {
			return m, nil
		}
		listed := kv.Listed{Key: smallest.key, Hash: smallest.hash}
		exists, certain := bl.resolveKey(cursors, &listed)
		if !certain {
			m.uncertain = append(m.uncertain, len(m.keys))
			if !exists {
				m.differ++
			}
		}
		if exists || !certain {
			m.keys = append(m.keys, listed)
		}
		for _, r := range cursors {
			if r.isAt(&listed) {
				if err := r.next(); err != nil {
					return m, err
				}
			}
		}
	}
}

func (r *record) compare(o *record) int {
	return cmp.Or(cmp.Compare(r.hash, o.hash), bytes.Compare(r.key, o.key))
}

func (r *record) isNewerThan(o *record) bool {
	return register.State{Accepted: r.version, Epoch: r.epoch}.IsNewerThan(o.epoch, o.version)
}

// hasValue reports whether the replica sent the value. Usually only one replica does.
func (r *record) hasValue() bool { return len(r.items) > 0 && r.items[0].hasValue }

func (c *recordCursor) isAt(listed *kv.Listed) bool {
	return !c.ended && c.current.hash == listed.Hash && bytes.Equal(c.current.key, listed.Key)
}

// resolveKey decides from the replicas' records whether a key exists, and fills in its item. If
// certain is false, the caller must read the key. A key that appears expired exists but is not
// certain.
func (bl *bucketListing) resolveKey(cursors []*recordCursor, listed *kv.Listed) (exists, certain bool) {
	if predatesGroups(bl.top, listed.Key) { // Clients cannot reach a record from before its namespace got hash tags
		return false, true
	}
	for _, r := range cursors {
		if r.isAt(listed) && r.current.flags&flagCorrupt != 0 {
			// A corrupt record leaves the key uncertain. A key that must not be read is listed, because it may exist.
			skipsRead := bl.listsWithoutItem(listed.Key)
			return skipsRead, skipsRead
		}
	}
	if bl.top.IsEventual(listed.Key) {
		return bl.resolveEventualKey(cursors, listed)
	}
	// Ignore records that were flushed, or that remain from when the key was always-writable.
	hasRecord := func(r *recordCursor) bool {
		return r.isAt(listed) && r.current.flags&flagEventual == 0 && !bl.top.IsFlushed(listed.Key, r.current.epoch)
	}
	var newest *record
	hasItem := false // If no replica has an item, the key did not exist at the time of the request
	for _, r := range cursors {
		if !hasRecord(r) {
			continue
		}
		if r.current.flags&flagTombstone == 0 {
			hasItem = true
		}
		if newest == nil || r.current.isNewerThan(newest) {
			newest = &r.current
		}
	}
	if !hasItem {
		return false, true
	}
	// The newest record is certain only if enough replicas hold it for it to be chosen.
	var same quorum.Mask
	var from *record
	for _, r := range cursors {
		if !hasRecord(r) || r.current.version != newest.version {
			continue
		}
		same = same.With(r.member)
		if from == nil || r.current.hasValue() {
			from = &r.current
		}
	}
	if !bl.route.IsChosen(newest.epoch, same) {
		return false, false
	}
	return bl.fillItem(listed, from.items)
}

// listsWithoutItem reports whether a key must not be read, because a read may skip some replicas.
func (bl *bucketListing) listsWithoutItem(key []byte) bool {
	return bl.needsAll && bl.top.IsEventual(key)
}

// resolveEventualKey is resolveKey for an always-writable key.
func (bl *bucketListing) resolveEventualKey(cursors []*recordCursor, listed *kv.Listed) (exists, certain bool) {
	var from *record
	allEqual, allEmpty := true, true
	for _, r := range cursors {
		if !r.isAt(listed) || r.current.flags&flagEventual == 0 {
			// The new replicas of a migrating bucket may still lack it.
			allEqual = allEqual && r.member >= len(bl.route.CurrentReplicas())
			continue
		}
		allEmpty = allEmpty && len(r.current.items) == 0
		allEqual = allEqual && (from == nil || from.version == r.current.version)
		if from == nil || r.current.hasValue() {
			from = &r.current
		}
	}
	if bl.needsAll { // A replica that lacks a tombstone may still receive the deleted value
		return from != nil && (!allEmpty || !allEqual), true
	}
	if allEmpty {
		return false, true
	}
	if !allEqual {
		return false, false
	}
	return bl.fillItem(listed, from.items)
}

// fillItem copies items into listed. It leaves expiration to a read, which makes it final for all
// nodes regardless of their clocks.
func (bl *bucketListing) fillItem(listed *kv.Listed, items []item) (exists, certain bool) {
	if len(items) == 0 {
		return false, true
	}
	now := bl.Now()
	for i := range items {
		if it := &items[i]; it.Expiry != 0 && it.Expiry <= now {
			return true, false
		}
	}
	if bl.query.Values && !items[0].hasValue {
		return false, false
	}
	// A group needs a read if its value is missing or invalid, or if one of its keys appears expired.
	if bl.top.IsGroupName(listed.Key) && !isSettledGroup(bl.top, &items[0], now) {
		return true, false
	}
	listed.Item, listed.Size = items[0].Item, items[0].size
	if !bl.query.Siblings {
		// The client gets only the first sibling, so its CAS unique must differ from the one that covers all of them.
		listed.Item.CAS = causal.SiblingCAS(listed.Item.CAS, 0, len(items))
	}
	for i := 1; i < len(items) && bl.query.Siblings; i++ {
		listed.Siblings = append(listed.Siblings, items[i].Item)
	}
	if !items[0].isDigest {
		bl.convertValues(listed)
	}
	return true, true
}

// convertValues gives a key the Content that the listing returns. A group keeps its value for expandGroups.
func (bl *bucketListing) convertValues(listed *kv.Listed) {
	if bl.content == ValueDigests && !bl.top.IsGroupName(listed.Key) {
		digestValues(listed)
	}
}

// finalizeKeys reads the uncertain keys, removes the keys that do not exist, and replaces groups with their
// members.
func (bl *bucketListing) finalizeKeys(m *mergeResult) (err error) {
	if err := bl.readUncertainKeys(m); err != nil {
		return err
	}
	m.keys = slices.DeleteFunc(m.keys, func(k kv.Listed) bool {
		return !k.Item.Exists() && !bl.listsWithoutItem(k.Key)
	})
	m.keys, err = expandGroups(bl.top, bl.query, bl.content, m.keys)
	return err
}

// readUncertainKeys fills in the items of the uncertain keys.
func (bl *bucketListing) readUncertainKeys(m *mergeResult) (err error) {
	batchSize := readBatchSize
	if bl.query.Values {
		batchSize = valueBatchSize
	}
	for chunk := range slices.Chunk(m.uncertain, batchSize) {
		bl.readKeys(m.keys, chunk, func(_ []byte, cause error) {
			err = fmt.Errorf("cannot read a key whose replicas differ: %w", cause)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// readKeys reads the keys at the given indexes as a client would, and fills in their items.
func (bl *bucketListing) readKeys(keys []kv.Listed, indexes []int, onFailure func(key []byte, cause error)) {
	var b kv.Batch
	for _, i := range indexes {
		op := b.Add()
		op.Key = keys[i].Key
		op.NoBump = true // A listing does not count as an access of the item
		op.NoValue = !bl.query.Values
		op.Siblings = bl.query.Siblings
		op.Kept = bl.query.Values // Read the raw value with its index terms, as the replicas' responses have it
		readWholeGroup(bl.top, op)
	}
	b.Run(bl.RunBatch)
	for i := range b.Results {
		listed, r := &keys[indexes[i]], &b.Results[i]
		switch r.Status {
		case kv.OK:
			listed.Item, listed.Size, listed.Siblings = r.Item, r.Size, r.Siblings
			bl.convertValues(listed)
		case kv.Miss:
		default:
			onFailure(listed.Key, r.Err)
		}
	}
}
