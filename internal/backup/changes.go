package backup

import (
	"context"
	"errors"
	"io"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/ring"
)

// This file writes a change file. It compares a part's stored keys with the cluster's, one window of hashes at a
// time. A node omits the keys that match their fingerprints, but need not. The comparison here decides what is
// written, so an update writes only the changes.

// KeyCounts compares the keys of a directory before and after an update.
type KeyCounts struct {
	Previous int64 // before the update
	Total    int64 // after it
	// Changed counts the keys that are new, or have another value, flags, expiration time, staleness or siblings.
	// It includes all keys of a part that had to be rewritten.
	Changed int64
	Removed int64
}

// storedKey is what an update remembers of a key while its window is compared.
type storedKey struct {
	Fingerprint
	name           uint64 // A digest of the key
	headWithoutCAS uint64
}

func newStoredKey(k *kv.Listed) storedKey {
	return storedKey{Fingerprint: newFingerprint(k), name: ring.Digest(k.Key), headWithoutCAS: digestHead(k, 0)}
}

// changeWriter is the receiver of an update. It writes the hashes whose keys differ from the stored ones.
type changeWriter struct {
	out      *Writer
	progress *partProgress
	counts   KeyCounts
	hasRange bool // A range was written, so the file is needed
	// hidesKeys reports that the part's files, including this one, have a key that a newer file replaces.
	hidesKeys bool

	stored []storedKey // The keys of the window that the response has not passed yet
	// Changes without an unchanged key between them share a range. The range must precede its keys in the file, so
	// they wait here.
	pendingRange *Range
	pendingKeys  []*kv.Listed
	pendingBytes int
}

// compare fetches and writes all changes of a part.
func (c *changeWriter) compare(ctx context.Context, from *Source, q Request, stored *partScanner) error {
	hashes := partRange(q.Part, from.Parts)
	q.FirstHash = hashes.First
	var window []storedKey
	for {
		k, err := stored.next()
		if errors.Is(err, io.EOF) {
			c.hidesKeys = c.hidesKeys || stored.hasHiddenKeys
			q.LastHash = hashes.Last
			return c.compareWindow(ctx, from, q, window)
		}
		if err != nil {
			return err
		}
		// A full window ends just below the next hash, so that the keys of one hash stay together. It cannot end below
		// the hash 1, because a LastHash of 0 means the end of the part.
		endsWindow := len(window) >= from.windowSize() && k.Hash > window[len(window)-1].Hash && k.Hash > 1
		if endsWindow {
			q.LastHash = k.Hash - 1
			if err := c.compareWindow(ctx, from, q, window); err != nil {
				return err
			}
			q.FirstHash, window = k.Hash, window[:0]
		}
		window = append(window, newStoredKey(k))
	}
}

func (c *changeWriter) compareWindow(ctx context.Context, from *Source, q Request, window []storedKey) error {
	c.stored = window
	c.counts.Previous += int64(len(window))
	c.counts.Total += int64(len(window))
	q.Fingerprints = make([]Fingerprint, len(window))
	for i := range window {
		q.Fingerprints[i] = window[i].Fingerprint
	}
	if err := from.fetch(ctx, q, c); err != nil {
		return err
	}
	return c.flush()
}

// WriteGap rejects the Gap. A change file cannot have one.
func (c *changeWriter) WriteGap(*Gap) error { return errHasGaps }

// replace implements receiver.
func (c *changeWriter) replace(hashes Range, keys []*kv.Listed) error {
	if unchanged := c.takeStored(func(hash uint64) bool { return hash < hashes.First }); len(unchanged) > 0 {
		if err := c.flush(); err != nil {
			return err
		}
	}
	old := c.takeStored(hashes.Contains)
	if len(old) == 0 && len(keys) == 0 {
		return nil
	}
	current := make([]storedKey, len(keys))
	for i, k := range keys {
		c.progress.addKey(k)
		current[i] = newStoredKey(k)
	}
	if slices.Equal(old, current) { // The pending range must end before unchanged keys, or it would delete them
		return c.flush()
	}
	c.count(old, current)
	c.hidesKeys = c.hidesKeys || len(old) > 0
	if c.pendingRange == nil {
		c.pendingRange = &Range{First: hashes.First}
	}
	c.pendingRange.Last = hashes.Last
	c.pendingKeys = append(c.pendingKeys, keys...)
	for _, k := range keys {
		c.pendingBytes += sizeOf(k)
	}
	if c.pendingBytes < targetFrameSize {
		return nil
	}
	return c.flush()
}

// takeStored removes and returns the leading stored keys whose hashes satisfy matches.
func (c *changeWriter) takeStored(matches func(hash uint64) bool) []storedKey {
	n := 0
	for n < len(c.stored) && matches(c.stored[n].Hash) {
		n++
	}
	taken := c.stored[:n]
	c.stored = c.stored[n:]
	return taken
}

// count records that the keys current replace the keys old.
func (c *changeWriter) count(old, current []storedKey) {
	byName := make(map[uint64]*storedKey, len(current))
	for i := range current {
		byName[current[i].name] = &current[i]
	}
	c.counts.Total += int64(len(current) - len(old))
	c.counts.Changed += int64(len(current))
	for i := range old {
		k := byName[old[i].name]
		delete(byName, old[i].name)
		switch {
		case k == nil:
			c.counts.Removed++
		case k.headWithoutCAS == old[i].headWithoutCAS && k.Values == old[i].Values:
			c.counts.Changed-- // It was counted above, but differs at most in its CAS unique
		}
	}
}

// flush writes the pending range with its keys.
func (c *changeWriter) flush() error {
	if c.pendingRange == nil {
		return nil
	}
	c.hasRange = true
	if err := c.out.WriteRange(*c.pendingRange); err != nil {
		return err
	}
	for _, k := range c.pendingKeys {
		if err := c.out.WriteKey(k); err != nil {
			return err
		}
	}
	c.pendingRange, c.pendingKeys, c.pendingBytes = nil, nil, 0
	return nil
}

// sizeOf returns the size of a key and all of its values.
func sizeOf(k *kv.Listed) int {
	size := len(k.Key) + len(k.Item.Value)
	for i := range k.Siblings {
		size += len(k.Siblings[i].Value)
	}
	return size
}
