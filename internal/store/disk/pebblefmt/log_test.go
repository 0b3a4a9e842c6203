package pebblefmt

import (
	"encoding/binary"
	"hash/crc32"
	"testing"
)

// A WAL is closed only if its own trailer follows a complete record. The test tries all short sequences of chunks.
func TestFindEndOfEachChunkSequence(t *testing.T) {
	const number, whole, first, last = 7, 5, 6, 8
	appendChunk := func(data []byte, kind byte) []byte {
		body := append(binary.LittleEndian.AppendUint32([]byte{kind}, number), "payload"...)
		data = binary.LittleEndian.AppendUint32(data, MaskChecksum(crc32.Checksum(body, castagnoli)))
		return append(binary.LittleEndian.AppendUint16(data, uint16(len("payload"))), body...)
	}
	for _, kinds := range [][]byte{nil, {whole}, {first}, {first, last}, {whole, first}, {whole, first, last}} {
		for _, trailerOf := range []uint32{0, number - 1, number} {
			var data []byte
			intact := 0
			for _, kind := range kinds {
				if data = appendChunk(data, kind); kind != first {
					intact = len(data)
				}
			}
			isComplete := intact == len(data)
			if trailerOf != 0 {
				data = binary.LittleEndian.AppendUint32(append(data, trailerPrefix...), trailerOf+1)
			}
			end := Log{data, number}.FindEnd()
			if end.Intact != intact || end.Closed != (isComplete && trailerOf == number) ||
				(end.Dropped == 0) != isComplete {
				t.Errorf("chunks %v, trailer of WAL %d: got %+v", kinds, trailerOf, end)
			}
		}
	}
}
