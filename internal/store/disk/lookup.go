package disk

import (
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
)

// These functions read one record from Pebble, after the memory tier has missed. To avoid allocations, the
// functions build the Pebble key in the result buffer and then overwrite it with the value.
//
// d.bodies limits the memory for concurrent loads of large bodies, so its reserve method may block.

// lookup describes a read of one record from Pebble.
type lookup struct {
	store.Location
	// expectMiss selects a method that is cheaper for an absent key, provided that the Bloom filters
	// stay cached. Reading a filter costs much more than reading the data block that it avoids.
	expectMiss bool
}

// loadStored reads a stored record into dst[start:], which may already hold its header. It appends
// nothing for an absent key. It does not verify the record, and a concurrent commit may give it
// the body of another version.
func (d *database) loadStored(l lookup, dst []byte, start int) (_ []byte, err error) {
	if d.testHookLoaded != nil {
		defer d.testHookLoaded()
	}
	defer d.device.finishLookup(d.device.startLookup())
	// A user key that looks like the key of a body is absent, because checkKey rejects its writes.
	if len(dst) == start && !layout.IsBodyKey(l.Hash, l.Key) {
		if whole, ok := d.trySeekWhole(l, dst); ok {
			return whole, nil
		}
		dst, err = d.appendHeader(l, dst)
	}
	if err == nil && !l.HeadOnly && lacksBody(dst[start:]) {
		defer d.bodies.release(d.bodies.reserve(l.Key, dst[start:]))
		dst, _, err = readKey(d.DB, layout.AppendBodyKey(dst, l.Location), len(dst))
	}
	return dst, err
}

// trySeekWhole appends a record with one iterator over the SSTables, which then already has the body's
// block. That costs a tenth less than two lookups. An iterator also reads the shadowed versions, so
// it is used only if the SSTables are likely to be in the page cache, and gives up after any error.
func (d *database) trySeekWhole(l lookup, dst []byte) (_ []byte, ok bool) {
	if l.HeadOnly || l.expectMiss || !d.guard.WarmTables.Load() || !d.memFilter.canSkipMemTables(l.Hash) {
		return dst, false
	}
	it, err := d.iterators.acquire(d.DB, forRecord)
	if err != nil {
		return dst, false
	}
	start := len(dst)
	dst, found := seekKey(it.Iterator, layout.AppendRecordKey(dst, l.Bucket, l.Hash, l.Key), start)
	if it.Error() == nil && lacksBody(dst[start:]) {
		defer d.bodies.release(d.bodies.reserve(l.Key, dst[start:]))
		dst, _ = seekKey(it.Iterator, layout.AppendBodyKey(dst, l.Location), len(dst))
	}
	if d.iterators.release(it) != nil {
		return dst, false
	}
	return dst, found == (len(dst) > start) // An empty record is corrupt; appendHeader reports it
}

// seekKey is like readKey for an iterator, which keeps any error.
func seekKey(it *pebble.Iterator, dst []byte, start int) (_ []byte, found bool) {
	if !it.SeekPrefixGE(dst[start:]) {
		return dst[:start], false
	}
	return append(dst[:start], it.Value()...), true
}

// appendHeader appends a whole record, or the header of a split one.
func (d *database) appendHeader(l lookup, dst []byte) (_ []byte, err error) {
	start, found := len(dst), false
	seeks := l.expectMiss && d.filtersFit.Load()
	if seeks {
		dst, found, err = d.seekValue(layout.AppendRecordKey(dst, l.Bucket, l.Hash, l.Key), start)
	}
	// seekValue reads all levels, so it fails on a corrupt block even if a restored record shadows that block. readKey
	// stops at the newest version, so it may succeed after such an error.
	if !seeks || err != nil {
		dst, found, err = readKey(d.DB, layout.AppendRecordKey(dst[:start], l.Bucket, l.Hash, l.Key), start)
	}
	switch {
	case err != nil || !found:
		return dst[:start], err
	case len(dst) == start:
		return dst, errors.New("the record is empty")
	}
	return dst, nil
}

// readKey replaces the Pebble key in dst[start:] with its value, if it has one.
func readKey(r pebble.Reader, dst []byte, start int) (_ []byte, found bool, _ error) {
	raw, closer, err := r.Get(dst[start:])
	if errors.Is(err, pebble.ErrNotFound) {
		return dst[:start], false, nil
	}
	if err != nil {
		return dst[:start], false, err
	}
	dst = append(dst[:start], raw...)
	return dst, true, closer.Close() // Only Close reports an unreadable separated value
}

// Options for iterators. OnlyReadGuaranteedDurable skips the memtables; see memTableFilter.
// UseL6Filters adds the Bloom filters of the last level, which Pebble normally skips.
var (
	tablesOnly       = pebble.IterOptions{OnlyReadGuaranteedDurable: true}
	withFilters      = pebble.IterOptions{UseL6Filters: true}
	withoutMemTables = pebble.IterOptions{UseL6Filters: true, OnlyReadGuaranteedDurable: true}
)

// seekValue is like readKey but also uses the Bloom filters of the last level, which has most
// blocks. It is slower for an existing key, but reads no data block there for an absent key.
func (d *database) seekValue(dst []byte, start int) ([]byte, bool, error) {
	if hash, _, _ := layout.SplitRecordKey(dst[start:]); d.memFilter.canSkipMemTables(hash) {
		it, err := d.iterators.acquire(d.DB, forMiss)
		if err != nil {
			return dst, false, err
		}
		dst, ok := seekKey(it.Iterator, dst, start)
		return dst, ok, d.iterators.release(it)
	}
	it, err := d.NewIter(&withFilters)
	if err != nil {
		return dst, false, err
	}
	dst, ok := seekKey(it, dst, start)
	return dst, ok, errors.Join(it.Error(), it.Close())
}

// separatedLen returns the encoded length of the record that w would replace, without reading its
// value. It returns 0 unless the record is in a blob file.
func (d *database) separatedLen(w *store.Write) int {
	it, err := d.NewIter(nil)
	if err != nil {
		return 0
	}
	defer func() { _ = it.Close() }() // The caller has already reported the record as corrupt
	if !it.SeekPrefixGE(layout.AppendRecordKey(nil, w.Bucket, w.Hash, w.Key)) {
		return 0
	}
	if value := it.LazyValue(); value.Fetcher != nil {
		return value.Len()
	}
	return 0
}
