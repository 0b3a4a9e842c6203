package source

import (
	"context"
	"errors"
	"slices"

	"unkai"
	"unkai/internal/backup"
	"unkai/internal/core/ring"
	"unkai/internal/query/listing"
	"unkai/internal/store"
)

// This file serves a part of a backup from a damaged cluster. A gap is a range of hashes whose keys the
// cluster cannot supply. If the request allows gaps, the node reports each one and continues with the next
// keys. A bucket is suspect or lost if a recovery may have left it without some or all of its keys.
//
// A part is the keys of a range of buckets. A group is the keys with one Redis hash tag, which share a hash.
// partWriter.position is the hash at which the client would resume the part.

// writePart writes the keys of a part's buckets. If the request allows gaps, it continues after an
// error with whatever is readable.
//
// writeBuckets sends the digests and the changes since the previous backup, and stops at the first error.
// writeReadableBuckets sends all remaining keys and no digests, which is also what a resuming client needs.
func (p *partWriter) writePart(ctx context.Context, space ring.Space, first, buckets int) (err error) {
	switch {
	case !p.AllowGaps:
		err = p.writeBuckets(ctx, space, first, buckets)
	case p.FirstHash > 0: // The client resumes the part
		err = p.writeReadableBuckets(ctx, space, first, buckets)
	default:
		err = p.writeBuckets(listing.WithoutRetries(ctx), space, first, buckets)
		if err != nil {
			// The progress frame completes the last group, so the client cannot mix it with its repetition.
			err = errors.Join(p.sendProgress(), p.writeReadableBuckets(ctx, space, first, buckets))
		}
	}
	if err != nil {
		return err
	}
	return p.checkDataLoss(first, buckets)
}

// writeReadableBuckets writes the buckets from p.position on. For keys that it cannot read, it writes a
// backup.Gap.
func (p *partWriter) writeReadableBuckets(ctx context.Context, space ring.Space, first, buckets int) error {
	for b := max(first, int(space.Bucket(p.position))); b < first+buckets; b++ {
		p.position = max(p.position, space.FirstHash(unkai.Bucket(b)))
		if err := p.writeReadableKeys(ctx, b, space.LastHash(unkai.Bucket(b))); err != nil {
			return err
		}
	}
	return nil
}

// checkDataLoss stops a client that would replace its earlier data with a suspect or lost bucket. It
// runs after the keys were read, because a recovery may end at any time.
// A client sets KnowsDataLoss to confirm that it knows of those buckets.
func (p *partWriter) checkDataLoss(first, buckets int) error {
	if p.KnowsDataLoss || p.DataLoss == nil {
		return nil
	}
	inPart := func(b int) bool { return b >= first && b < first+buckets }
	if loss := p.DataLoss(); loss != nil && (slices.ContainsFunc(loss.Lost, inPart) || slices.ContainsFunc(loss.Suspect, inPart)) {
		return errors.New("a recovery has left buckets suspect or lost: repeat the command, with release 0.4.0 or later")
	}
	return nil
}

// writeReadableKeys writes a bucket from p.position to the hash last, with gaps for what it cannot
// read.
func (p *partWriter) writeReadableKeys(ctx context.Context, bucket int, last uint64) error {
	var prefixes [][]byte
	if len(p.Prefix) > 0 {
		prefixes = [][]byte{p.Prefix}
	}
	if err := p.out.WriteRange(backup.Range{First: p.position, Last: last}); err != nil {
		return err
	}
	for {
		if err := p.sendProgress(); err != nil {
			return err
		}
		page, err := p.ListReadable(ctx, store.HashRange{First: p.position, Last: last}, prefixes, p.sendProgress)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil {
			return p.out.WriteGap(&backup.Gap{First: p.position, Last: last, Bucket: bucket, Cause: backup.GapUnavailable, Error: err.Error()})
		}
		if err := p.writeReadablePage(ctx, bucket, page.Keys); err != nil || page.Covered >= last {
			return err
		}
		p.position = page.Covered + 1
	}
}

func (p *partWriter) writeReadablePage(ctx context.Context, bucket int, keys []unkai.Listed) (err error) {
	size := 0
	for i := range keys {
		k := &keys[i]
		if !p.RawValue {
			listing.StripTerms(k)
		}
		// ListReadable omits deleted keys. A key without an item is one that it could not read.
		if k.Item.Exists() {
			err = p.writeKey(k)
		} else {
			err = p.out.WriteGap(&backup.Gap{First: k.Hash, Last: k.Hash, Bucket: bucket, Cause: backup.GapUnreadableKey, Key: k.Key})
		}
		if err != nil {
			return err
		}
		size += len(k.Key) + len(k.Item.Value)
	}
	return p.waitForThrottle(ctx, size)
}
