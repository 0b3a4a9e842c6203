package disk

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// excise takes a range, of which nothing is needed, out of the tables: no compaction has to read
// what is damaged there. It runs between two groups.
//
// The pebble looks for the keys next to the range, and takes a side of a table for empty where it
// cannot read them: the records there would be gone. So a range whose neighbours are in a damaged
// block stays.
func (e *Engine) excise(from, to []byte) error {
	levels, err := e.db.SSTables(pebble.WithKeyRangeFilter(from, to))
	if err != nil {
		return fmt.Errorf("removing corrupt blocks: %w", err)
	}
	for _, tables := range levels {
		for i := range tables {
			if err := e.besides(&tables[i], from, to); err != nil {
				e.warn("cannot remove a corrupt block that also holds other data", "hint", corruptBlockHint, "err", err)
				return nil
			}
		}
	}
	if err := e.db.Excise(context.Background(), pebble.KeyRange{Start: from, End: to}); err != nil {
		return fmt.Errorf("removing corrupt blocks: %w", err)
	}
	return nil
}

// besides reads the keys of a table next to a range.
func (e *Engine) besides(t *pebble.SSTableInfo, from, to []byte) (err error) {
	left, right := bytes.Compare(t.Smallest.UserKey, from) < 0, bytes.Compare(t.Largest.UserKey, to) >= 0
	if !left && !right {
		return nil
	}
	f, err := e.fs.Open(e.fs.PathJoin(e.cfg.Dir, t.BackingSSTNum.String()+".sst"), vfs.RandomReadsOption)
	if errors.Is(err, fs.ErrNotExist) { // compacted meanwhile, and so read
		return nil
	}
	if err != nil {
		return err
	}
	source, err := sstable.NewSimpleReadable(f)
	if err != nil {
		return errors.Join(err, f.Close())
	}
	r, err := sstable.NewReader(context.Background(), source, e.tables.reading)
	if err != nil {
		return errors.Join(err, source.Close())
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	it, err := r.NewIter(sstable.NoTransforms, nil, nil, sstable.AssertNoBlobHandles)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	if left && it.SeekLT(from, 0) == nil && it.Error() != nil {
		return it.Error()
	}
	if right && it.SeekGE(to, 0) == nil {
		return it.Error()
	}
	return nil
}
