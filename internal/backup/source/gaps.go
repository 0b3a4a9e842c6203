package source

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"unkai/internal/backup"
	"unkai/internal/core/kv"
	"unkai/internal/core/ring"
	"unkai/internal/query/listing"
	"unkai/internal/store"
)

// This file serves a part from a damaged cluster. If the request allows Gaps, the node reports each [backup.Gap]
// and continues with the next keys.

// writePart writes the requested keys of a part's buckets. If the request allows Gaps, it continues after an error
// with whatever is readable.
func (p *partWriter) writePart(ctx context.Context, space ring.Space, first, buckets int) (err error) {
	if !p.AllowGaps {
		err = p.writeDifferences(ctx)
	} else if p.writeDifferences(listing.WithoutRetries(ctx)) != nil {
		err = p.writeReadableBuckets(ctx, space)
	}
	if err != nil {
		return err
	}
	return p.checkDataLoss(first, buckets)
}

// writeReadableBuckets writes all keys from p.position on. For keys that it cannot read, it writes a
// backup.Gap.
func (p *partWriter) writeReadableBuckets(ctx context.Context, space ring.Space) error {
	for b := int(space.Bucket(p.position)); b <= int(space.Bucket(p.last)); b++ {
		p.position = max(p.position, space.FirstHash(kv.Bucket(b)))
		if err := p.writeReadableKeys(ctx, b, min(p.last, space.LastHash(kv.Bucket(b)))); err != nil {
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
	loss := p.DataLoss()
	if loss != nil && (slices.ContainsFunc(loss.Lost, inPart) || slices.ContainsFunc(loss.Suspect, inPart)) {
		return errors.New(
			"a recovery has left buckets suspect or lost: repeat the command")
	}
	return nil
}

// writeReadableKeys writes a bucket from p.position to the hash last, with Gaps for what it cannot read. If too few
// replicas of always-writable keys respond, a Gap precedes the keys that those replicas have.
func (p *partWriter) writeReadableKeys(ctx context.Context, bucket int, last uint64) error {
	if err := p.out.WriteRange(backup.Range{First: p.position, Last: last}); err != nil {
		return err
	}
	hasGap := false
	for {
		if err := p.sendProgress(); err != nil {
			return err
		}
		page, err := p.ListReadable(ctx, store.HashRange{First: p.position, Last: last}, p.prefixes(), p.sendProgress)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		// page.Doubt means that too few replicas have responded, so the page's keys may be outdated or incomplete.
		if cause := cmp.Or(err, page.Doubt); cause != nil && !hasGap {
			hasGap = true
			gap := backup.Gap{First: p.position, Last: last, Bucket: bucket, Cause: backup.GapUnavailable}
			gap.Error = cause.Error()
			if err := p.out.WriteGap(&gap); err != nil {
				return err
			}
		}
		if err != nil {
			return nil // The gap reports the error
		}
		if err := p.writeReadablePage(ctx, bucket, page.Keys); err != nil || page.Covered >= last {
			return err
		}
		p.position = page.Covered + 1
	}
}

func (p *partWriter) writeReadablePage(ctx context.Context, bucket int, keys []kv.Listed) (err error) {
	size := 0
	for i := range keys {
		k := &keys[i]
		// ListReadable omits deleted keys. A key without an item is one that it could not read.
		if k.Item.Exists() {
			err = p.writeKey(k)
		} else {
			err = p.out.WriteGap(&backup.Gap{
				First:  k.Hash,
				Last:   k.Hash,
				Bucket: bucket,
				Cause:  backup.GapUnreadableKey,
				Key:    k.Key,
			})
		}
		if err != nil {
			return err
		}
		size += len(k.Key) + len(k.Item.Value)
	}
	return p.waitForThrottle(ctx, size)
}
