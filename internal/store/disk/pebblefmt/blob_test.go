package pebblefmt

import (
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/sstable/blob"
)

var (
	blobBlocks = [][]string{{"a", "bb", "cc"}, {strings.Repeat("d", maxCachedBlock+1)}, {"e", "ff"}}
	blobValues = slices.Concat(blobBlocks...)
)

func handleOf(h blob.Handle) blobHandle {
	return blobHandle{length: uint64(h.ValueLen), block: uint64(h.BlockID), value: uint64(h.ValueID)}
}

// A corrupt block loses only its own values, and a corrupt index or footer loses none. No handle that the writer
// has not issued returns a value.
func TestBlobFileReturnsValuesOfIntactBlocks(t *testing.T) {
	data, handles := buildBlobFile(t, blobBlocks...)
	disk := newTestDisk(t)
	disk.write(t, BlobName(1), data)
	offsets := openBlobFile(disk.newCache(t), 1).index.Offsets // The index starts at the last one.
	if len(offsets) != len(blobBlocks)+1 {
		t.Fatalf("the offsets are %v", offsets)
	}
	for part, at := range append(offsets, uint64(len(data)-BlobFooterSize+5)) {
		disk.write(t, BlobName(1), data, at)
		file := openBlobFile(disk.newCache(t), 1)
		for _, i := range []int{0, 1, 3, 2, 3, 4, 0, 5, 4} {
			h := handleOf(handles[i])
			value, ok := file.readValue(h)
			if ok != (h.block != uint64(part)) || (ok && string(value) != blobValues[i]) {
				t.Errorf("part %d is corrupt: value %d is %.9q, %t", part, i, value, ok)
			}
		}
		for _, h := range []blobHandle{{length: 2}, {value: 3}, {block: 3}, {block: 4}} {
			if value, ok := file.readValue(h); ok || (h.length == 0 && value != nil) {
				t.Errorf("part %d is corrupt: the handle %+v has the value %q", part, h, value)
			}
		}
	}
}

// A failed call loses at most one read, and never yields a wrong value.
func TestBlobFileSurvivesEachFailedCall(t *testing.T) {
	data, handles := buildBlobFile(t, blobBlocks[0], blobBlocks[2])
	disk, want := newTestDisk(t), slices.Concat(blobBlocks[0], blobBlocks[2])
	disk.write(t, BlobName(1), data)
	disk.failEachCall(func(call int) {
		file := openBlobFile(disk.newCache(t), 1)
		for i, h := range handles {
			value, ok := file.readValue(handleOf(h))
			if !ok {
				value, _ = file.readValue(handleOf(h))
			}
			if string(value) != want[i] {
				t.Errorf("call %d fails: value %d is %q", call, i, value)
			}
		}
	})
}

// After a rewrite, the handles refer to the blocks of the original file.
func TestBlobFileFollowsVirtualBlocks(t *testing.T) {
	data, _ := buildBlobFile(t, []string{"a", "b", "c"}, []string{"d"})
	disk := newTestDisk(t)
	disk.write(t, BlobName(1), data)
	file := openBlobFile(disk.newCache(t), 1)
	file.index.virtual = []uint64{0, 1 << 32, 1}
	for want, h := range map[string]blobHandle{"a": {}, "c": {block: 1, value: 1}, "d": {block: 2}} {
		h.length = 1
		if value, ok := file.readValue(h); !ok || string(value) != want {
			t.Errorf("%+v: got %q, want %q", h, value, want)
		}
	}
}

func TestDamagedBlobFooterIsRejected(t *testing.T) {
	data, _ := buildBlobFile(t, blobBlocks[0])
	footer := data[len(data)-BlobFooterSize:]
	for at := range footer {
		corrupt := slices.Clone(footer)
		corrupt[at]++
		_, acceptsCorrupt := ParseBlobFooter(corrupt)
		if _, acceptsShort := ParseBlobFooter(footer[:at]); acceptsCorrupt || acceptsShort {
			t.Errorf("byte %d: accepts a corrupt footer: %t; a truncated one: %t", at, acceptsCorrupt, acceptsShort)
		}
	}
}
