package pebblefmt

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/sstable/block/blockkind"

	"unkai/internal/test/testenv"
)

// With cgo, these tests reach the module in ../pebblezstd through Pebble, its only caller.

// referenceFrame is the output of "zstd -3 --no-check", version 1.5.4, for referenceData.
const referenceFrame = "28b52ffd600003bd00008073657373696f6e3a34323d636172742c0100da4f3597"

var referenceData = bytes.Repeat([]byte("session:42=cart,"), 64)

// referenceBlock returns referenceFrame as Pebble stores it, after the length of the data.
func referenceBlock(t *testing.T) []byte {
	t.Helper()
	length := binary.AppendUvarint(nil, uint64(len(referenceData)))
	stored, err := hex.AppendDecode(length, []byte(referenceFrame))
	if err != nil {
		t.Fatal(err)
	}
	return stored
}

func TestZstdReadsReferenceFrame(t *testing.T) {
	got := make([]byte, len(referenceData))
	if err := block.DecompressInto(block.ZstdCompressionIndicator, referenceBlock(t), got); err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, referenceData) {
		t.Errorf("got %q, want %q", got, referenceData)
	}
}

func TestZstdRejectsCorruptBlocks(t *testing.T) {
	stored := referenceBlock(t)
	buffer := make([]byte, len(referenceData))
	if block.DecompressInto(block.ZstdCompressionIndicator, stored[:len(stored)-1], buffer) == nil {
		t.Error("a truncated frame was accepted")
	}
	if block.DecompressInto(block.ZstdCompressionIndicator, stored, buffer[:len(buffer)-1]) == nil {
		t.Error("a frame that exceeds the buffer was accepted")
	}
}

func TestZstdRoundTrip(t *testing.T) {
	compressor := block.MakeCompressor(block.ZstdCompression)
	defer compressor.Close()
	for _, repeats := range []int{1, 1000} {
		want := bytes.Repeat(referenceData, repeats)
		compression, stored := compressor.Compress(nil, want, blockkind.SSTableData)
		if compression != block.ZstdCompressionIndicator {
			t.Fatalf("%d bytes were stored with compression %v", len(want), compression)
		}
		got := make([]byte, len(want))
		if err := block.DecompressInto(compression, stored, got); err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(got, want) {
			t.Errorf("a block of %d bytes changed", len(want))
		}
	}
}

// Pebble panics if a frame exceeds CompressBound. Otherwise it stores incompressible data unchanged.
func TestZstdBoundCoversIncompressibleData(t *testing.T) {
	compressor := block.MakeCompressor(block.ZstdCompression)
	defer compressor.Close()
	random := rand.NewChaCha8([32]byte{})
	for _, size := range []int{1, 255, 4 << 10, 128<<10 + 1, testenv.ByTier(512<<10, 4<<20)} {
		want := make([]byte, size)
		if _, err := random.Read(want); err != nil {
			t.Fatal(err)
		}
		compression, stored := compressor.Compress(nil, want, blockkind.SSTableData)
		if compression != block.NoCompressionIndicator || !bytes.Equal(stored, want) {
			t.Errorf("%d random bytes were stored as %d bytes with compression %v", size, len(stored), compression)
		}
	}
}
