package pebblefmt

import (
	"bytes"
	"cmp"
	"context"
	"errors"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/colblk"
)

// The columns of an SSTable's data block. With the default comparer, a key has no suffix.
const (
	keyColumn        = 0
	trailerColumn    = 2
	valueColumn      = 4
	isExternalColumn = 5

	dataHeaderSize = 4 // The custom header before the columns
)

// dataColumns lists the types of all columns, which distinguish a data block from other blocks.
var dataColumns = []colblk.DataType{
	colblk.DataTypePrefixBytes, colblk.DataTypeBytes, colblk.DataTypeUint, colblk.DataTypeBool,
	colblk.DataTypeBytes, colblk.DataTypeBool, colblk.DataTypeBool,
}

// tableReader reads an SSTable block by block, and skips the unreadable ones.
//
// A Scanner uses it to read what is left of a damaged store. A hole is a sequence of unreadable blocks, and
// the keys around the holes bound the table's Loss. If the index is unreadable too, the reader searches the
// file for blocks.
type tableReader struct {
	Table  // Only File is known if the manifest does not list the table
	files  *fileCache
	losses map[*tableReader]*Loss // Shared by all tables

	blocks   []block.Handle        // Not read yet
	lastKey  []byte                // The last key of the blocks that were read
	loss     *Loss                 // Covers all unreadable blocks so far; nil if there were none
	isInHole bool                  // The end of the loss is not known yet
	guesses  map[uint64]*blobGuess // By blob reference; see Scanner.ReadValue
}

// open reads the index, and returns the table's range deletions.
func (t *tableReader) open() []rangeDeletion {
	deletions, err := t.readIndex()
	if err != nil {
		t.loss = &Loss{File: TableName(t.File), Err: err, First: t.Smallest.UserKey, Last: t.Largest.UserKey}
		t.losses[t] = t.loss
		t.blocks = t.files.findBlocks(TableName(t.File))
	}
	return deletions
}

func (t *tableReader) readIndex() (deletions []rangeDeletion, err error) {
	f, err := t.files.fs.Open(t.files.fs.PathJoin(t.files.dir, TableName(t.File)))
	if err != nil {
		return nil, err
	}
	source, err := sstable.NewSimpleReadable(f)
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	r, err := sstable.NewReader(context.Background(), source, sstable.ReaderOptions{})
	if err != nil {
		return nil, errors.Join(errCorruptBlock, source.Close())
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	deletions, err = t.readRangeDeletions(r)
	layout, layoutErr := r.Layout()
	if err != nil || layoutErr != nil {
		return deletions, errCorruptBlock
	}
	for _, h := range layout.Data {
		t.blocks = append(t.blocks, h.Handle)
	}
	return deletions, nil
}

func (t *tableReader) readRangeDeletions(r *sstable.Reader) (deletions []rangeDeletion, err error) {
	it, err := r.NewRawRangeDelIter(context.Background(), sstable.NoFragmentTransforms, sstable.NoReadEnv)
	if it == nil || err != nil {
		return nil, err
	}
	defer it.Close()
	span, err := it.First()
	for ; span != nil; span, err = it.Next() {
		deletions = append(deletions, rangeDeletion{
			bytes.Clone(span.Start), bytes.Clone(span.End), uint64(span.LargestSeqNum()), t,
		})
	}
	return deletions, err
}

// containsKey reports whether a key of the file belongs to the table.
func (t *Table) containsKey(key []byte) bool {
	if !t.IsVirtual {
		return true
	}
	if bytes.Compare(key, t.Smallest.UserKey) < 0 {
		return false
	}
	order := bytes.Compare(key, t.Largest.UserKey)
	if t.Largest.IsExclusiveSentinel() {
		return order < 0
	}
	return order <= 0
}

// readVersions returns the next keys, each in its newest version. It returns none at the end.
func (t *tableReader) readVersions() (versions []Version) {
	name := TableName(t.File)
	for len(t.blocks) > 0 && len(versions) == 0 {
		data, err := t.files.readBlock(name, t.blocks[0])
		t.blocks = t.blocks[1:]
		if d, ok := decodeColumns(data, dataHeaderSize, dataColumns...); err == nil && ok {
			versions = t.decodeVersions(&d)
		} else {
			t.startHole(cmp.Or(err, errCorruptBlock))
		}
	}
	return versions
}

// startHole records that keys after the last one are lost.
func (t *tableReader) startHole(err error) {
	if t.loss == nil {
		t.loss = &Loss{File: TableName(t.File), Err: err, First: t.lastKey}
		t.losses[t] = t.loss
	}
	t.loss.Last = t.Largest.UserKey
	t.isInHole = true
}

// decodeVersions returns the newest version of each key in a data block.
func (t *tableReader) decodeVersions(d *colblk.BlockDecoder) []Version {
	keys, trailers := d.PrefixBytes(keyColumn), d.Uints(trailerColumn)
	values, isExternal := d.RawBytes(valueColumn), d.Bitmap(isExternalColumn)
	versions := make([]Version, 0, d.Rows())
	for row := range d.Rows() {
		key, trailer := keys.At(row), pebble.InternalKeyTrailer(trailers.At(row))
		if t.isInHole {
			t.loss.Last = key
			t.isInHole = false
		}
		endsHole := t.loss != nil && bytes.Equal(t.loss.Last, key)
		if endsHole && t.IsVirtual && bytes.Compare(key, t.Smallest.UserKey) <= 0 {
			t.loss = nil // The hole is in a part of the file that was cut off
			delete(t.losses, t)
		}
		if !bytes.Equal(key, t.lastKey) && t.containsKey(key) {
			// The sequence number of an ingested table is in the manifest or a WAL, and not in its file.
			v := Version{
				Key:    key,
				SeqNum: max(uint64(trailer.SeqNum()), t.MinSeqNum),
				kind:   trailer.Kind(),
				value:  values.At(row),
			}
			if isExternal.At(row) {
				v.table = t
			}
			versions = append(versions, v)
		}
		t.lastKey = key
	}
	if t.IsVirtual && bytes.Compare(t.lastKey, t.Largest.UserKey) >= 0 {
		t.blocks = nil
	}
	return versions
}
