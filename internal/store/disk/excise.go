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

// exciseRange cuts a deleted key range out of the SSTables, so that no compaction has to read
// corrupt blocks in it. It must run in runExclusive.
//
// Pebble reads the keys next to the range. If it cannot, it treats that side of the SSTable as
// empty and loses its records. exciseRange therefore does nothing if a neighboring key is in a
// corrupt block.
func (d *database) exciseRange(from, to []byte) error {
	levels, err := d.SSTables(pebble.WithKeyRangeFilter(from, to))
	if err != nil {
		return fmt.Errorf("removing corrupt blocks: %w", err)
	}
	for _, tables := range levels {
		for i := range tables {
			if err := d.checkNeighbors(&tables[i], from, to); err != nil {
				d.health.logWarning("cannot remove a corrupt block that also holds other data",
					"hint", corruptBlockHint, "err", err)
				return nil
			}
		}
	}
	if err := d.Excise(context.Background(), pebble.KeyRange{Start: from, End: to}); err != nil {
		return fmt.Errorf("removing corrupt blocks: %w", err)
	}
	return nil
}

// checkNeighbors verifies that an SSTable's keys on both sides of a range are readable.
func (d *database) checkNeighbors(t *pebble.SSTableInfo, from, to []byte) (err error) {
	left := bytes.Compare(t.Smallest.UserKey, from) < 0
	right := bytes.Compare(t.Largest.UserKey, to) >= 0
	if !left && !right {
		return nil
	}
	f, err := d.fs.Open(d.fs.PathJoin(d.cfg.Dir, t.BackingSSTNum.String()+".sst"), vfs.RandomReadsOption)
	if errors.Is(err, fs.ErrNotExist) { // A compaction has read the SSTable successfully and removed it
		return nil
	}
	if err != nil {
		return err
	}
	source, err := sstable.NewSimpleReadable(f)
	if err != nil {
		return errors.Join(err, f.Close())
	}
	r, err := sstable.NewReader(context.Background(), source, d.readerOptions)
	if err != nil {
		return errors.Join(err, source.Close())
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	it, err := r.NewIter(sstable.NoTransforms, nil, nil, sstable.DebugHandlesBlobContext) // Reads no blob file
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
