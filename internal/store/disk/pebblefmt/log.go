package pebblefmt

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"iter"
)

// Pebble writes its WAL and its manifest as records, split into chunks that do not cross 32 KiB
// blocks. Its reader takes most corruption for the end of the file, so this file parses the
// format too. A chunk is:
//
//	4  checksum of everything after the length
//	2  length of the payload
//	1  type: 1-4 in the manifest, 5-8 with a log number, 9-12 with a synced offset too
//	4  log number
//	8  synced offset
//	   payload
//
// Each set of four types means: whole record, first, middle and last part. A WAL that was closed ends with a
// trailer: an empty chunk of type 5 with checksum 0 and the next log number.
const (
	chunkBlock  = 32 << 10
	typeOffset  = 6
	trailerType = 5
	trailerSize = 11
	// sectorSize is the least that a disk writes atomically.
	sectorSize = 512
)

// chunkHeaderSizes holds the header size for each set of four types.
var chunkHeaderSizes = [...]int{7, 11, 19}

// Log is the content of a WAL or a manifest.
type Log struct {
	Data   []byte
	Number uint32 // of a WAL; 0 for the manifest
}

// chunk is a parsed chunk header.
type chunk struct {
	header      int  // size of the header
	end         int  // offset after the payload
	first, last bool // whether the chunk starts and ends a record
}

// headerAt parses a chunk header without verifying it.
func (f Log) headerAt(at int) (c chunk, ok bool) {
	if at+typeOffset >= len(f.Data) {
		return c, false
	}
	kind := int(f.Data[at+typeOffset]) - 1
	isKnown := kind >= 0 && kind < 4*len(chunkHeaderSizes)
	isManifestChunk := kind < 4
	if !isKnown || isManifestChunk != (f.Number == 0) {
		return c, false
	}
	c = chunk{header: chunkHeaderSizes[kind/4], first: kind%4 < 2, last: kind%4 == 0 || kind%4 == 3}
	c.end = at + c.header + int(binary.LittleEndian.Uint16(f.Data[at+4:]))
	return c, c.end <= min(len(f.Data), (at/chunkBlock+1)*chunkBlock)
}

// hasOwnNumber reports whether the header at an offset has this file's log number. A recycled WAL
// also contains chunks with older numbers.
func (f Log) hasOwnNumber(at int) bool {
	if f.Number == 0 { // The manifest's chunks have no number
		return true
	}
	return at+trailerSize <= len(f.Data) && binary.LittleEndian.Uint32(f.Data[at+7:]) == f.Number
}

// checksumMatches verifies a chunk as if it had this file's log number.
func (f Log) checksumMatches(at int, c chunk) bool {
	head, rest := []byte{f.Data[at+typeOffset]}, at+typeOffset+1
	if f.Number != 0 {
		head, rest = binary.LittleEndian.AppendUint32(head, f.Number), at+trailerSize
	}
	sum := crc32.Update(crc32.Checksum(head, castagnoli), castagnoli, f.Data[rest:c.end])
	return MaskChecksum(sum) == binary.LittleEndian.Uint32(f.Data[at:])
}

// chunkAt returns the chunk at an offset, if it is intact and belongs to this file.
func (f Log) chunkAt(at int) (chunk, bool) {
	c, ok := f.headerAt(at)
	return c, ok && f.hasOwnNumber(at) && f.checksumMatches(at, c)
}

// nextOffset returns the offset of the following chunk. The writer pads a block if no header fits.
func (c chunk) nextOffset() int {
	if left := -c.end & (chunkBlock - 1); left < c.header { // left is the distance to the end of the block
		return c.end + left
	}
	return c.end
}

var trailerPrefix = []byte{0, 0, 0, 0, 0, 0, trailerType}

// trailerAt returns the number of the WAL whose trailer is at an offset.
func (f Log) trailerAt(at int) (number uint32, ok bool) {
	if f.Number == 0 || at+trailerSize > len(f.Data) || !bytes.HasPrefix(f.Data[at:], trailerPrefix) {
		return 0, false
	}
	return binary.LittleEndian.Uint32(f.Data[at+7:]) - 1, true
}

func (f Log) hasOwnTrailerAt(at int) bool {
	number, ok := f.trailerAt(at)
	return ok && number == f.Number
}

// LogEnd describes how the readable part of a Log ends.
type LogEnd struct {
	Intact  int  // bytes of complete records before the first unreadable chunk
	Dropped int  // bytes after them that belong to this file; 0 if it ends cleanly
	Closed  bool // the trailer follows the intact records
	// Continued is true if the unreadable chunk cannot be a torn write. That is so if a later record
	// follows, because the store syncs each record before it writes the next. One fsync can cover a record
	// and the trailer, so a trailer counts only within the chunk's own sector.
	// If the store skipped its syncs, a power loss can also leave such a hole.
	Continued bool
}

// FindEnd reads the file up to its first unreadable chunk and classifies what follows.
func (f Log) FindEnd() (end LogEnd) {
	at := 0
	for c, ok := f.chunkAt(at); ok; c, ok = f.chunkAt(at) {
		at = min(c.nextOffset(), len(f.Data))
		if c.last {
			end.Intact = at
		}
	}
	end.Closed = at == end.Intact && f.hasOwnTrailerAt(at)
	if end.Closed {
		return end
	}
	used := len(bytes.TrimRight(f.Data, "\x00"))
	ownEnd := at // the end of what this file's writer is known to have written
	sectorEnd := (at/sectorSize + 1) * sectorSize
	_, recycled := f.trailerAt(at) // the file has content from its previous use
	// Find out whether this file's writer wrote the unreadable chunk. A chunk with another log number is its own if the
	// checksum matches, because then only that number is corrupt. Without a valid header, the chunk's end is unknown.
	if c, ok := f.headerAt(at); ok && !recycled && (f.hasOwnNumber(at) || f.checksumMatches(at, c)) {
		ownEnd = c.end
		end.Continued = c.nextOffset() < sectorEnd && f.hasOwnTrailerAt(c.nextOffset())
	} else if !recycled && f.hasOwnNumber(at) {
		ownEnd = max(at, used)
	}
	// Search the rest of the file for chunks and trailers.
	for at++; at < used; at++ {
		if c, ok := f.chunkAt(at); ok {
			ownEnd = max(ownEnd, c.end)
			end.Continued = end.Continued || c.first
			at = c.end - 1
		} else if number, ok := f.trailerAt(at); ok {
			recycled = recycled || number < f.Number
			// A value can look like a trailer, so only one at the very end is evidence.
			isOwnTrailer := number == f.Number && at+trailerSize >= used
			end.Continued = end.Continued || (isOwnTrailer && at < sectorEnd)
		}
	}
	if !recycled { // Otherwise the remaining bytes may be from the file's previous use
		ownEnd = max(ownEnd, used)
	}
	end.Dropped = ownEnd - end.Intact
	return end
}

// FirstSeqNum is the sequence number of the first write to a new database.
const FirstSeqNum = 10

// Records yields every complete record, also those after a corrupt part. They may alias f.Data.
func (f Log) Records() iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		var record []byte // Nil unless the previous chunk is continued
		for at := 0; at < len(f.Data) && !f.hasOwnTrailerAt(at); {
			c, ok := f.chunkAt(at)
			if !ok {
				record = nil
				at++
				continue
			}
			payload := f.Data[at+c.header : c.end : c.end]
			at = c.nextOffset()
			if c.first {
				record = payload
			} else if record != nil {
				record = append(record, payload...)
			}
			if c.last && record != nil {
				if !yield(record) {
					return
				}
				record = nil
			}
		}
	}
}
