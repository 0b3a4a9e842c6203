package transfer

import (
	"encoding/binary"
	"fmt"

	"github.com/klauspost/compress/s2"

	"unkai/internal/core/kv"
	"unkai/internal/replication/bucketrpc"
)

const (
	// A message shorter than minCompressLen is sent as it is.
	// Short messages compress poorly even if the data as a whole compresses well.
	minCompressLen = 1 << 10
	// Compression must save 1/minSavingsDivisor of a message, because on a fast network the CPU is
	// the bottleneck.
	minSavingsDivisor = 4
	// maxDecompressedLen allows for a full message plus one record of the maximum size.
	maxDecompressedLen = kv.MaxValueLen + 1<<20
)

// compressRequest returns a MsgTransfer request as MsgTransferCompressed if that saves enough space, and otherwise
// unchanged. The format is S2, which detects incompressible data early and so costs little CPU time.
func compressRequest(message []byte) []byte {
	if len(message) < minCompressLen {
		return message
	}
	body := message[bucketrpc.HeaderLen:]
	out := make([]byte, bucketrpc.HeaderLen+s2.MaxEncodedLen(len(body)))
	copy(out, message[:bucketrpc.HeaderLen])
	out[0] = byte(bucketrpc.MsgTransferCompressed)
	compressed := s2.Encode(out[bucketrpc.HeaderLen:], body)
	if len(compressed) > len(body)-len(body)/minSavingsDivisor {
		return message
	}
	return out[:bucketrpc.HeaderLen+len(compressed)]
}

// decompressBody decodes an S2 block.
func decompressBody(compressed []byte) ([]byte, error) {
	n, _ := binary.Uvarint(compressed) // check the declared length before allocating
	if n > maxDecompressedLen {
		return nil, fmt.Errorf("decompress records: %d bytes exceed the maximum of %d", n, maxDecompressedLen)
	}
	out, err := s2.Decode(nil, compressed)
	if err != nil {
		return nil, fmt.Errorf("decompress records: %w", err)
	}
	return out, nil
}
