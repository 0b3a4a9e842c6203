// Package zstd implements in Go the part of github.com/DataDog/zstd that Pebble calls.
//
// Pebble imports that library whenever cgo is enabled, and its C sources are slow to compile.
// Unkai's go.mod therefore replaces it with this module. The store compresses with Snappy, so
// this code is not tuned for speed. docs/decisions/releases.md describes the alternatives.
package zstd

import (
	"fmt"

	"github.com/klauspost/compress/zstd"
)

// Ctx compresses and decompresses Zstandard frames. It keeps no state between calls.
type Ctx struct{}

// NewCtx returns a Ctx.
func NewCtx() Ctx { return Ctx{} }

// CompressBound returns the maximum size of a frame that holds size bytes.
func CompressBound(size int) int {
	// The encoder stores incompressible data unchanged. It adds at most 22 bytes to the frame, and
	// 3 bytes to each block of 64 KiB or more. The frame's allowance also covers a short last block.
	const frameOverhead, bytesPerOverheadByte = 64, 256
	return size + size/bytesPerOverheadByte + frameOverhead
}

// CompressLevel returns src as one frame. The frame starts at dst[0] if dst has a capacity of
// CompressBound(len(src)) or more, and Pebble panics otherwise.
func (Ctx) CompressLevel(dst, src []byte, level int) ([]byte, error) {
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.EncoderLevelFromZstd(level)))
	if err != nil {
		return nil, fmt.Errorf("creating a zstd encoder: %w", err)
	}
	// The encoder may reallocate its output even if the final frame fits, so it does not get dst.
	frame := encoder.EncodeAll(src, nil)
	return append(dst[:0], frame...), nil
}

// DecompressInto decompresses src into dst, and returns the number of bytes written. It returns an
// error if src is corrupt or the data exceeds len(dst).
func (Ctx) DecompressInto(dst, src []byte) (int, error) {
	decoder, err := zstd.NewReader(nil, zstd.WithDecodeAllCapLimit(true))
	if err != nil {
		return 0, fmt.Errorf("creating a zstd decoder: %w", err)
	}
	defer decoder.Close()
	// The decoder limits its output to the capacity of this slice.
	output := dst[:0:len(dst)]
	data, err := decoder.DecodeAll(src, output)
	if err != nil {
		return 0, fmt.Errorf("decompressing a zstd frame: %w", err)
	}
	return copy(dst, data), nil
}
