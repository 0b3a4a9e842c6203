package pebblefmt

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/colblk"
)

// sealBlock appends a trailer to data.
func sealBlock(data string, compression block.CompressionIndicator) []byte {
	b := append([]byte(data), byte(compression))
	return binary.LittleEndian.AppendUint32(b, MaskChecksum(crc32.Checksum(b, castagnoli)))
}

// snappyValue is "value" in the Snappy format.
const snappyValue = "\x05\x10value"

func TestReadBlock(t *testing.T) {
	disk := newTestDisk(t)
	read := func(stored []byte, length int, corrupt ...uint64) (string, error) {
		disk.write(t, "file", stored, corrupt...)
		data, err := disk.newCache(t).readBlock("file", block.Handle{Length: uint64(length)})
		return string(data), err
	}
	for data, compression := range map[string]block.CompressionIndicator{
		"value": block.NoCompressionIndicator, snappyValue: block.SnappyCompressionIndicator,
	} {
		stored := sealBlock(data, compression)
		if got, err := read(stored, len(data)); got != "value" || err != nil {
			t.Errorf("%v: got %q, %v", compression, got, err)
		}
		for at := range stored {
			if _, err := read(stored, len(data), uint64(at)); !errors.Is(err, errCorruptBlock) {
				t.Errorf("%v, byte %d is corrupt: got %v", compression, at, err)
			}
			if _, err := read(stored[:at], len(data)); !errors.Is(err, io.EOF) {
				t.Errorf("%v, truncated to %d bytes: got %v", compression, at, err)
			}
		}
	}
	for _, invalid := range []string{"\xff", snappyValue[:4]} {
		if _, err := read(sealBlock(invalid, block.SnappyCompressionIndicator), len(invalid)); err == nil {
			t.Errorf("%q was decompressed", invalid)
		}
	}
}

// The search finds the blocks up to the first corrupt one. A checksum within a block does not end it.
func TestFindBlocks(t *testing.T) {
	disk := newTestDisk(t)
	var file []byte
	var want []block.Handle
	for i, data := range []string{"plain", snappyValue, string(sealBlock("inner", 'x')), ""} {
		want = append(want, block.Handle{Offset: uint64(len(file)), Length: uint64(len(data))})
		file = append(file, sealBlock(data, block.CompressionIndicator(i%2))...)
	}
	for intact, h := range append(want, block.Handle{Offset: uint64(len(file))}) {
		disk.write(t, "file", append(file, "footer"...), h.Offset)
		if got := disk.newCache(t).findBlocks("file"); !slices.Equal(got, want[:intact]) {
			t.Errorf("got %v, want %v", got, want[:intact])
		}
	}
	if got := disk.newCache(t).findBlocks("missing"); got != nil {
		t.Errorf("a missing file has the blocks %v", got)
	}
}

func TestFileCacheLimitsOpenFiles(t *testing.T) {
	disk := newTestDisk(t)
	cache := disk.newCache(t)
	for i := range maxOpenFiles + 2 {
		name := fmt.Sprint(i)
		if _, err := cache.openFile(name); err == nil {
			t.Fatal("opened a missing file")
		}
		disk.write(t, name, nil)
		for range 2 {
			if f, err := cache.openFile(name); f == nil || err != nil || disk.open != min(i+1, maxOpenFiles) {
				t.Fatalf("file %d: %d files are open: %v", i, disk.open, err)
			}
		}
	}
}

// Only a block with exactly the expected columns is decoded.
func TestDecodeColumnsRejectsOtherBlocks(t *testing.T) {
	disk, table := newTestDisk(t), buildTable(t, 1, set("a", 1))
	disk.write(t, "file", table)
	data, err := disk.newCache(t).readBlock("file", layoutOf(t, table).Data[0].Handle)
	must(t, err)
	accepts := func(data []byte, types []colblk.DataType) bool {
		_, ok := decodeColumns(data, dataHeaderSize, types...)
		return ok
	}
	if !accepts(data, dataColumns) {
		t.Error("a data block was rejected")
	}
	for i := range dataColumns {
		other := slices.Clone(dataColumns)
		other[i] = colblk.DataTypeInvalid
		if accepts(data, other) || accepts(data, dataColumns[:i]) || accepts(data[:5*i], dataColumns) {
			t.Errorf("a block that differs from column %d on was accepted", i)
		}
	}
}
