package pebblefmt

import (
	"bufio"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"math"

	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/colblk"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// SSTables and blob files consist of blocks. Each block ends with a trailer of one compression type byte
// and a 4-byte checksum. Most blocks store their rows by column, in the format of Pebble's package colblk.
// A Scanner (scanner.go) reads blocks with this file to recover the keys of a damaged store.

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// HasValidChecksum reports whether a block ends with the correct checksum. That is LevelDB's masked
// CRC-32C of the block's data and its compression type byte.
func HasValidChecksum(b []byte) bool {
	end := len(b) - 4
	return binary.LittleEndian.Uint32(b[end:]) == MaskChecksum(crc32.Checksum(b[:end], castagnoli))
}

// MaskChecksum converts a CRC-32C to the form that Pebble stores.
func MaskChecksum(c uint32) uint32 { return (c>>15 | c<<17) + 0xa282ead8 }

var errCorruptBlock = errors.New("a block is corrupt")

// maxOpenFiles limits the file descriptors of one Scanner.
// At the limit, openFile first closes an arbitrary file.
const maxOpenFiles = 128

// fileCache reads the blocks of SSTables and blob files.
type fileCache struct {
	fs   vfs.FS
	dir  string
	open map[string]vfs.File
}

// openFile returns a file that stays open until the next call.
func (c *fileCache) openFile(name string) (vfs.File, error) {
	if f, ok := c.open[name]; ok {
		return f, nil
	}
	c.closeFiles(maxOpenFiles - 1)
	f, err := c.fs.Open(c.fs.PathJoin(c.dir, name))
	if err == nil {
		c.open[name] = f
	}
	return f, err
}

// closeFiles closes arbitrary files until at most keep are open.
func (c *fileCache) closeFiles(keep int) {
	for name, f := range c.open {
		if len(c.open) <= keep {
			return
		}
		_ = f.Close() // The file was only read
		delete(c.open, name)
	}
}

// readBlock returns a verified and decompressed block in a new buffer.
func (c *fileCache) readBlock(name string, h block.Handle) ([]byte, error) {
	f, err := c.openFile(name)
	if err != nil {
		return nil, err
	}
	stored := make([]byte, h.Length+block.TrailerLen)
	if _, err := f.ReadAt(stored, int64(h.Offset)); err != nil {
		return nil, err
	}
	if !HasValidChecksum(stored) {
		return nil, errCorruptBlock
	}
	data, compression := stored[:h.Length], block.CompressionIndicator(stored[h.Length])
	if compression == block.NoCompressionIndicator {
		return data, nil
	}
	n, err := block.DecompressedLen(compression, data)
	if err != nil {
		return nil, err
	}
	out := make([]byte, n)
	return out, block.DecompressInto(compression, data, out)
}

// findBlocks returns the leading blocks of a file whose index is lost. A block ends where the
// checksum of the preceding bytes follows them.
func (c *fileCache) findBlocks(name string) (blocks []block.Handle) {
	f, err := c.openFile(name)
	if err != nil {
		return nil
	}
	in := bufio.NewReaderSize(io.NewSectionReader(f, 0, math.MaxInt64), 64<<10)
	var h block.Handle
	for sum := ^uint32(0); ; {
		trailer, err := in.Peek(block.TrailerLen)
		if err != nil {
			return blocks
		}
		// Extend the CRC by one byte. If the block ends here, that byte is its compression type.
		sum = castagnoli[byte(sum)^trailer[0]] ^ sum>>8
		step := 1
		isCompressionType := trailer[0] <= byte(block.SnappyCompressionIndicator)
		if isCompressionType && MaskChecksum(^sum) == binary.LittleEndian.Uint32(trailer[1:]) {
			blocks = append(blocks, h)
			h = block.Handle{Offset: h.Offset + h.Length + block.TrailerLen}
			sum = ^uint32(0)
			step = block.TrailerLen
		} else {
			h.Length++
		}
		_, _ = in.Discard(step) // Peek has buffered these bytes
	}
}

// columnHeaderSize is the size of a columnar block's header: a version, a 2-byte column count and a
// 4-byte row count. It follows a custom header.
const columnHeaderSize = 7

// decodeColumns prepares to read a columnar block. It returns false for a block of another kind.
func decodeColumns(data []byte, customHeader int, types ...colblk.DataType) (d colblk.BlockDecoder, ok bool) {
	const bytesPerColumn = 5 // A type and an offset
	if len(data) < customHeader+columnHeaderSize+bytesPerColumn*len(types) {
		return d, false
	}
	if columns := int(binary.LittleEndian.Uint16(data[customHeader+1:])); columns != len(types) {
		return d, false
	}
	d.Init(data, uint32(customHeader))
	for i, t := range types {
		if d.DataType(i) != t {
			return d, false
		}
	}
	return d, true
}
