package pebblefmt

import (
	"encoding/binary"
	"hash/crc32"
	"math"

	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/colblk"

	"unkai/internal/core/wire"
)

// This file reads Pebble's blob files, which hold the large values. A blob file is a sequence of value
// blocks, followed by an index block and a footer. An SSTable refers to a value by its block and its number
// in that block. A rewrite of the file keeps those references valid through virtual blocks.

// BlobFooterSize is the size of a blob file's footer, which follows the value blocks and the index
// block. The footer starts with a checksum of its remaining bytes, and the handle of the index.
const BlobFooterSize = 38

// ParseBlobFooter returns the handle of the index block, or false if the footer is corrupt.
func ParseBlobFooter(footer []byte) (block.Handle, bool) {
	le := binary.LittleEndian
	if len(footer) != BlobFooterSize || le.Uint32(footer) != MaskChecksum(crc32.Checksum(footer[4:], castagnoli)) {
		return block.Handle{}, false
	}
	return block.Handle{Offset: le.Uint64(footer[4:]), Length: le.Uint64(footer[12:])}, true
}

// BlobIndex is the index block of a blob file.
type BlobIndex struct {
	// Offsets holds the start of each value block, and the end of the last one.
	Offsets []uint64
	// virtual is empty unless the file results from a rewrite, after which the SSTables still use the original's block
	// numbers. It is indexed by those. The low half of an element is the block in this file, and the high half is added
	// to the value's number.
	virtual []uint64
}

// ParseBlobIndex decodes a verified index block.
func ParseBlobIndex(data []byte) BlobIndex {
	const headerSize = 4 // The number of virtual blocks
	var d colblk.BlockDecoder
	d.Init(data, headerSize)
	readColumn := func(i, rows int) []uint64 {
		column := colblk.DecodeColumn(&d, i, rows, colblk.DataTypeUint, colblk.DecodeUnsafeUints)
		out := make([]uint64, rows)
		for row := range out {
			out[row] = column.At(row)
		}
		return out
	}
	virtualBlocks := int(binary.LittleEndian.Uint32(data))
	return BlobIndex{virtual: readColumn(0, virtualBlocks), Offsets: readColumn(1, d.Rows()+1)}
}

// blobHandle is what an SSTable stores in place of a separated value.
type blobHandle struct {
	reference uint64 // Index into Table.BlobIDs
	length    uint64 // Of the value, in bytes
	block     uint64 // Number of the block in the file
	value     uint64 // Number of the value in the block
}

func decodeBlobHandle(stored []byte) blobHandle {
	in := wire.NewReader(stored)
	in.U8() // The kind of handle
	return blobHandle{in.Uvarint(), in.Uvarint(), in.Uvarint(), in.Uvarint()}
}

// blobFile reads the values of a blob file. It caches the last block, unless that is large.
type blobFile struct {
	files  *fileCache
	name   string
	index  BlobIndex
	cached uint64 // Number of the block in values
	values colblk.RawBytes
}

// maxCachedBlock limits the memory per blob file, because a Scanner keeps a blobFile for each.
// A larger block is read again for each of its values.
const maxCachedBlock = 64 << 10

// openBlobFile reads a file's index. If that is unreadable, it searches for the blocks instead.
// The search does not recover the virtual blocks, so readValue may return the wrong value from a rewritten file.
// The caller of Scanner.ReadValue must check that a value belongs to its key.
func openBlobFile(files *fileCache, number uint64) *blobFile {
	b := &blobFile{files: files, name: BlobName(number)}
	if b.readIndex() != nil {
		b.index.Offsets = []uint64{0}
		for _, h := range files.findBlocks(b.name) {
			b.index.Offsets = append(b.index.Offsets, h.Offset+h.Length+block.TrailerLen)
		}
	}
	return b
}

func (b *blobFile) readIndex() error {
	f, err := b.files.openFile(b.name)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err != nil {
		return err
	}
	footer := make([]byte, BlobFooterSize)
	if _, err := f.ReadAt(footer, max(info.Size()-BlobFooterSize, 0)); err != nil {
		return err
	}
	h, ok := ParseBlobFooter(footer)
	if !ok {
		return errCorruptBlock
	}
	data, err := b.files.readBlock(b.name, h)
	if err == nil {
		b.index = ParseBlobIndex(data)
	}
	return err
}

// readValue returns false if the file has no readable value that fits the handle.
func (b *blobFile) readValue(h blobHandle) ([]byte, bool) {
	if virtual := b.index.virtual; h.block < uint64(len(virtual)) {
		mapping := virtual[h.block]
		h.block = mapping & math.MaxUint32
		h.value += mapping >> 32
	}
	if h.block >= uint64(len(b.index.Offsets)-1) {
		return nil, false
	}
	values := b.values
	if b.cached != h.block || values.Slices() == 0 {
		start, end := b.index.Offsets[h.block], b.index.Offsets[h.block+1]
		data, err := b.files.readBlock(b.name, block.Handle{Offset: start, Length: end - start - block.TrailerLen})
		d, ok := decodeColumns(data, 0, colblk.DataTypeBytes)
		if err != nil || !ok {
			return nil, false
		}
		values = d.RawBytes(0)
		if len(data) <= maxCachedBlock {
			b.cached, b.values = h.block, values
		}
	}
	if h.value >= uint64(values.Slices()) {
		return nil, false
	}
	value := values.At(int(h.value))
	return value, uint64(len(value)) == h.length
}
