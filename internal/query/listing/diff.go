package listing

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"

	"unkai"
	"unkai/internal/core/merkle"
	"unkai/internal/core/topology"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/store"
)

// This file finds the changes in a bucket for an incremental backup. A slice is one of the equal parts
// of the bucket's hash range. Replicas return coarse digests from their Merkle trees. A backup stores
// fine digests, which divide each coarse slice further and must be computed from the records.

// extraDepth is how many levels deeper a backup's digests go than the replicas' Merkle trees. A
// slice then holds one or two keys, so a change causes few neighboring keys to be listed again.
const extraDepth = 2

// BucketDiff describes how a bucket has changed since earlier digests were taken.
// A change journal is a replica's list of the keys that changed since the backup's previous run (changes.go).
type BucketDiff struct {
	Digests
	ChangedRanges []store.HashRange // As returned by Digests.ChangedSince
	// Keys holds all keys in ChangedRanges if HasKeys is set. Otherwise the caller must list the
	// ranges.
	Keys    []unkai.Listed
	HasKeys bool
	// ChangedKeys yields the changed keys outside ChangedRanges. It is nil if no journal was used.
	ChangedKeys *ChangedKeys

	// scanned has the sorted hashes of the records that the digest scan found. It takes 8 bytes per record.
	scanned []uint64
	// isVerified has an element for each digest. It is true if the slice was scanned, and the scan agrees with all
	// replicas. The digest then counts exactly the slice's records in scanned.
	isVerified []bool
}

// IsCreatedAfterDigests reports whether the replicas had no record with a hash when they returned their digests.
// It returns false if that is unknown, because the hash's slice is not verified. The hash must be in this bucket.
//
// A backup must leave such a key to its next run. If the key is deleted and its tombstone is purged, its slice
// has the stored digest again. No later run would then remove the key from the backup.
func (d *BucketDiff) IsCreatedAfterDigests(hash uint64) bool {
	if len(d.isVerified) == 0 || !d.isVerified[d.sliceIndex(hash)] {
		return false
	}
	_, wasScanned := slices.BinarySearch(d.scanned, hash)
	return !wasScanned
}

// AddChangedGroups adds a range for each changed group to ChangedRanges. Call it after ChangedKeys has
// returned its last page.
// A group is the one record that holds all keys with the same hash tag. It does not show which of them were
// deleted, so the backup must replace its whole range.
func (d *BucketDiff) AddChangedGroups() {
	if d.ChangedKeys == nil || len(d.ChangedKeys.groups) == 0 {
		return
	}
	ranges := slices.Concat(d.ChangedRanges, d.ChangedKeys.groups)
	slices.SortFunc(ranges, func(a, b store.HashRange) int { return cmp.Compare(a.First, b.First) })
	d.ChangedRanges = slices.Compact(ranges)
	d.Keys = nil
	d.HasKeys = false
}

// DiffBucket compares a bucket with the digests prev, and returns new digests that are finer than
// the replicas' Merkle trees. It recomputes the changed slices from one replica's records and
// copies the rest from prev. If all replicas agree and the records fit in byteLimit, it also
// returns them as Keys, unless the whole bucket has changed and the average bucket exceeds byteLimit.
// If a replica's change journal for backup c explains the whole difference, no other records are read.
// "All replicas" in this file means those that returned digests, which may be only a quorum.
//
// DiffBucket may take long, and calls keepAlive repeatedly while it runs.
func (l *Lister) DiffBucket(ctx context.Context, b unkai.Bucket, prev *Digests, c BackupID, byteLimit int, keepAlive func() error) (BucketDiff, error) {
	if l.View().FeatureLevel() < topology.ChangeJournalLevel {
		c = BackupID{}
	}
	coarse, p, err := l.fetchDigests(ctx, b, merkle.MaxDepth-extraDepth, c)
	if err != nil || len(coarse.Values) == 0 { // Empty if a replica has not built its Merkle tree yet
		return BucketDiff{Digests: coarse, ChangedRanges: coarse.ChangedSince(prev)}, err
	}
	r := digestScan{
		bucketListing: bucketListing{quorumCall: p, query: &unkai.List{Values: true, Siblings: true}},
		digests:       Digests{Hashes: coarse.Hashes, FenceEpoch: coarse.FenceEpoch, Values: make([]uint64, len(coarse.Values)<<extraDepth)},
		bytesLeft:     byteLimit,
	}
	ranges := []store.HashRange{coarse.Hashes}
	var journal *ChangedKeys
	expected := *prev
	if len(prev.Values) == len(r.digests.Values) {
		// Apply the change journal, if there is one, so that only the differences it does not
		// explain are rescanned.
		// A flush or a change of consistency mode raises FenceEpoch, which invalidates prev.
		if p.journals != 0 && prev.FenceEpoch == coarse.FenceEpoch {
			if journal, err = p.openChangedKeys(ctx, c, byteLimit); err == nil {
				expected.Values = slices.Clone(prev.Values)
				journal.applyDeltas(&expected)
			}
		}
		ranges = coarse.ChangedSince(&expected)
		copy(r.digests.Values, expected.Values)
		for _, c := range ranges {
			i, end := r.digests.sliceIndex(c.First), r.digests.sliceIndex(c.Last)+1
			copy(expected.Values[i:end], prev.Values[i:end]) // Undo the journal's deltas in a rescanned range
			clear(r.digests.Values[i:end])
		}
	}
	scansWholeBucket := len(ranges) == 1 && ranges[0] == coarse.Hashes
	if scansWholeBucket && l.bucketsExceed(byteLimit) {
		r.bytesLeft = 0 // The caller would read the collected values again
	}
	for chunk := range slices.Chunk(ranges, unkai.MaxOnly) {
		if err := keepAlive(); err != nil {
			return BucketDiff{}, err
		}
		if r.scanRanges(ctx, chunk, keepAlive) != nil {
			break // The slices that were not read fail the check below
		}
	}
	isVerified, allMatch := r.verifyDigests(&coarse, ranges)
	out := BucketDiff{
		Digests:       r.digests,
		ChangedRanges: r.digests.ChangedSince(&expected),
		scanned:       r.hashes,
		isVerified:    isVerified,
	}
	if journal != nil {
		journal.skipRanges = out.ChangedRanges
		out.ChangedKeys = journal
	}
	if !allMatch || r.incomplete || len(r.found.uncertain) > maxDiffer {
		return out, nil
	}
	if err := r.finalizeKeys(&r.found); err == nil { // Otherwise the caller lists the ranges
		out.Keys, out.HasKeys = r.found.keys, true
	}
	return out, nil
}

// bucketsExceed reports whether this node's data shows that the average bucket is larger than bytes.
// It underestimates the size if the node stores only some of the buckets.
func (l *Lister) bucketsExceed(bytes int) bool {
	return l.Replica.StoreStats().Bytes/int64(l.View().Buckets) > int64(bytes)
}

// digestScan recomputes the digests of a bucket's slices, and collects their keys.
type digestScan struct {
	bucketListing // The call that fetched the coarse digests
	digests       Digests
	bytesLeft     int  // Remaining budget for the collected keys and values
	incomplete    bool // The budget ran out, so found lacks keys
	found         mergeResult
	hashes        []uint64 // Of all scanned records, including tombstones, in ascending order
}

// verifyDigests compares the fine digests with the coarse ones, after a scan of the given ranges. It returns
// BucketDiff.isVerified, and reports whether all digests match.
//
// The scanned replica may be stale, or may have changed since it returned its digests. Fine digests are therefore
// kept only where they add up to those that all replicas returned. The others become random, so that the next run
// lists those slices again. Where the replicas disagree, the coarse digest is already random (mergeDigests).
func (r *digestScan) verifyDigests(coarse *Digests, ranges []store.HashRange) (isVerified []bool, allMatch bool) {
	isVerified = make([]bool, len(r.digests.Values))
	for _, scanned := range ranges {
		for k := r.digests.sliceIndex(scanned.First); k <= r.digests.sliceIndex(scanned.Last); k++ {
			isVerified[k] = true
		}
	}
	allMatch = true
	for i, digest := range foldDigests(r.digests.Values, len(coarse.Values)) {
		if digest == coarse.Values[i] {
			continue
		}
		allMatch = false
		for k := i << extraDepth; k < (i+1)<<extraDepth; k++ {
			r.digests.Values[k] = rand.Uint64()
			isVerified[k] = false
		}
	}
	return isVerified, allMatch
}

// scanRanges reads the records in ranges from one replica and adds them to the digests.
func (r *digestScan) scanRanges(ctx context.Context, ranges []store.HashRange, keepAlive func() error) error {
	var replicas []*recordCursor // One per replica that returned digests; all are given the source's record
	for i := range r.route.CurrentReplicas() {
		if r.responded.Has(i) {
			replicas = append(replicas, &recordCursor{member: i})
		}
	}
	last := ranges[len(ranges)-1].Last
	for first := ranges[0].First; ; {
		q := listRequest{
			hashes: store.HashRange{First: first, Last: last},
			only:   store.ClipRanges(ranges, first, last),
			limit:  maxLimit,
			bytes:  maxBytes,
		}
		flags := byte(omitSizes) // The digests need only the versions, so the replica reads no values
		if r.bytesLeft > 0 {
			q.bytes = min(r.bytesLeft, maxBytes)
			flags = wantValues | countValues
		} else {
			r.incomplete = true
		}
		p := r.newQuorumCall(bucketrpc.MsgListKeys, r.bucket, nil, func(bool) []byte { return q.appendTo(nil, flags) })
		source := p.pickReplica(p.nextTargets(false))
		if source < 0 {
			return errUnreachable
		}
		reply, err := p.callReplica(ctx, p.route.Members[source], false)
		if err != nil {
			return err
		}
		r.bytesLeft -= len(reply)
		cursor, err := newRecordCursor(source, reply)
		for ; err == nil && !cursor.ended; err = cursor.next() {
			r.digests.Values[r.digests.sliceIndex(cursor.current.hash)] += merkle.RecordDigest(cursor.current.hash, cursor.current.version)
			r.hashes = append(r.hashes, cursor.current.hash)
			if !r.incomplete {
				r.collectRecord(&cursor.current, replicas)
			}
		}
		if err != nil || cursor.covered >= last {
			return err
		}
		if err := keepAlive(); err != nil {
			return err
		}
		first = cursor.covered + 1
	}
}

// collectRecord adds a record that all replicas hold to r.found, unless the key is certainly
// absent.
func (r *digestScan) collectRecord(rec *record, all []*recordCursor) {
	for _, cursor := range all {
		cursor.current = *rec
	}
	listed := unkai.Listed{Key: rec.key, Hash: rec.hash}
	exists, certain := r.resolveKey(all, &listed)
	if !certain {
		r.found.uncertain = append(r.found.uncertain, len(r.found.keys))
	}
	if exists || !certain {
		r.found.keys = append(r.found.keys, listed)
	}
}
