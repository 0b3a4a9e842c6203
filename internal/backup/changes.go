package backup

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"hash/maphash"
	"io"
	"slices"

	"unkai"
)

// This file counts the keys that an update of a backup directory has changed or removed. The Updater reads
// each part, which is a range of hashes, from the directory before and after it updates that part. It
// compares hashes of the keys and their contents, so that it need not keep the values in memory.

// KeyCounts compares the keys of a directory before and after an update.
type KeyCounts struct {
	Previous int64 // before the update
	Total    int64 // after it
	Changed  int64 // new, or with another value, flags, expiration time or siblings
	Removed  int64
}

// HasLostMostKeys reports whether fewer than half as many keys remain. Keys that expire while others
// replace them do not count as a loss.
func (c KeyCounts) HasLostMostKeys() bool { return 2*c.Total < c.Previous }

// fingerprint identifies a key and its contents within one process.
type fingerprint struct{ key, contents uint64 }

var fingerprintSeed = maphash.MakeSeed()

func newFingerprint(k *unkai.Listed) fingerprint {
	contents := hashItem(&k.Item)
	for i := range k.Siblings {
		contents += hashItem(&k.Siblings[i]) // A sum ignores their order.
	}
	return fingerprint{maphash.Bytes(fingerprintSeed, k.Key), contents}
}

func hashItem(item *unkai.Item) uint64 {
	var fields [20]byte
	binary.LittleEndian.PutUint64(fields[0:], maphash.Bytes(fingerprintSeed, item.Value))
	binary.LittleEndian.PutUint64(fields[8:], uint64(item.Expiry))
	binary.LittleEndian.PutUint32(fields[16:], item.Flags)
	return maphash.Bytes(fingerprintSeed, fields[:])
}

// readFingerprints returns the fingerprints of a part's readable keys, sorted by key. It ignores
// corruption, which verifyPart reports.
func (d *Directory) readFingerprints(part int, files []manifestEntry) ([]fingerprint, error) {
	it := d.newPartIterator(part, files)
	defer func() { _ = it.Close() }() // only read
	var all []fingerprint
	for {
		k, err := it.Next()
		if errors.Is(err, io.EOF) || errors.As(err, new(*CorruptionError)) {
			break
		}
		if err != nil {
			return nil, err
		}
		all = append(all, newFingerprint(k))
	}
	slices.SortFunc(all, func(a, b fingerprint) int { return cmp.Compare(a.key, b.key) })
	return all, nil
}

// compareFingerprints compares two lists that are sorted by key.
func compareFingerprints(before, after []fingerprint) KeyCounts {
	c := KeyCounts{Previous: int64(len(before)), Total: int64(len(after))}
	var inBoth, unchanged int64
	for len(before) > 0 && len(after) > 0 {
		switch {
		case before[0].key < after[0].key:
			before = before[1:]
		case before[0].key > after[0].key:
			after = after[1:]
		default:
			inBoth++
			if before[0].contents == after[0].contents {
				unchanged++
			}
			before = before[1:]
			after = after[1:]
		}
	}
	c.Changed = c.Total - unchanged
	c.Removed = c.Previous - inBoth
	return c
}

// updateAndCountPart calls updatePart, and compares the part's keys before and after it.
//
// Updater.Update may go over all parts twice. The second pass fetches what clients wrote while the first one
// was reading. It corrects only the total, so that no key counts twice.
func (u *Updater) updateAndCountPart(ctx context.Context, part int) (err error) {
	isFirstPass := !u.verified // UpdateOnce sets it after a pass over all parts
	oldFiles := u.Dir.Manifest.Files[part]
	var before []fingerprint
	if isFirstPass {
		before, err = u.Dir.readFingerprints(part, oldFiles)
		if err != nil {
			return err
		}
		u.counts[part] = compareFingerprints(before, before)
	}
	if err := u.updatePart(ctx, part); err != nil {
		return err
	}
	newFiles := u.Dir.Manifest.Files[part]
	if slices.Equal(oldFiles, newFiles) {
		return nil
	}
	after, err := u.Dir.readFingerprints(part, newFiles)
	if err != nil {
		return err
	}
	if isFirstPass {
		u.counts[part] = compareFingerprints(before, after)
	} else {
		u.counts[part].Total = int64(len(after))
	}
	return nil
}

// KeyCounts compares the directory's keys with those that it had before. Call it after Update.
func (u *Updater) KeyCounts() (sum KeyCounts) {
	for _, c := range u.counts {
		sum.Previous += c.Previous
		sum.Total += c.Total
		sum.Changed += min(c.Changed, c.Total)
		sum.Removed += c.Removed
	}
	return sum
}
