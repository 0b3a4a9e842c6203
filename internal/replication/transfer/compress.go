package transfer

import (
	"encoding/binary"
	"fmt"
	"sync/atomic"

	"github.com/klauspost/compress/s2"

	"unkai/internal/core/kv"
	"unkai/internal/replication/bucketrpc"
)

// compressor compresses transfer requests for as long as that saves enough space. The zero value is ready to use. It is
// safe for concurrent use. The format is S2, which detects incompressible data early and so costs little CPU time.
type compressor struct {
	skip atomic.Int32 // messages to send uncompressed before the next attempt
}

const (
	// A message shorter than minCompressLen is sent as it is, and does not count as incompressible.
	// Short messages compress poorly even if the data as a whole compresses well.
	minCompressLen = 1 << 10
	// Compression must save 1/minSavingsDivisor of a message, because on a fast network the CPU is
	// the bottleneck.
	minSavingsDivisor = 4
	// incompressibleSkip is the number of messages sent uncompressed after one that saved too
	// little. The next messages probably hold similar values, so compressing them would waste CPU time.
	incompressibleSkip = 31
	// maxDecompressedLen allows for a full message plus one record of the maximum size.
	maxDecompressedLen = kv.MaxValueLen + 1<<20
)

// compressRequest encodes a MsgTransfer request into dst as MsgTransferCompressed. It returns false
// if the caller should send the original.
func (c *compressor) compressRequest(dst, message []byte) ([]byte, bool) {
	if len(message) < minCompressLen {
		return dst, false
	}
	for n := c.skip.Load(); n > 0; n = c.skip.Load() {
		if c.skip.CompareAndSwap(n, n-1) {
			return dst, false
		}
	}
	body := message[bucketrpc.HeaderLen:]
	need := bucketrpc.HeaderLen + s2.MaxEncodedLen(len(body))
	if cap(dst) < need {
		dst = make([]byte, need)
	}
	dst = dst[:need]
	copy(dst, message[:bucketrpc.HeaderLen])
	dst[0] = byte(bucketrpc.MsgTransferCompressed)
	compressed := s2.Encode(dst[bucketrpc.HeaderLen:], body)
	if len(compressed) > len(body)-len(body)/minSavingsDivisor {
		c.skip.Store(incompressibleSkip)
		return dst, false
	}
	return dst[:bucketrpc.HeaderLen+len(compressed)], true
}

// decompressBody decodes an S2 block, into dst if it fits.
func decompressBody(dst, compressed []byte) ([]byte, error) {
	n, _ := binary.Uvarint(compressed) // check the declared length before allocating
	if n > maxDecompressedLen {
		return nil, fmt.Errorf("decompress records: %d bytes exceed the maximum of %d", n, maxDecompressedLen)
	}
	out, err := s2.Decode(dst[:cap(dst)], compressed)
	if err != nil {
		return nil, fmt.Errorf("decompress records: %w", err)
	}
	return out, nil
}
