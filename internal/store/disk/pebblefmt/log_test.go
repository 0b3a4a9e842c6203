package pebblefmt

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/record"
)

// walNumber has no zero byte, so a trailer does not end with what looks like padding.
const walNumber = 0x01020305

// logFormat is one of the three formats in which Pebble writes a log.
type logFormat struct {
	header int // Size of a chunk header
	number uint32
}

var (
	manifestLog = logFormat{7, 0}
	plainWAL    = logFormat{11, walNumber}
	syncedWAL   = logFormat{19, walNumber}
	earlierWAL  = logFormat{19, walNumber - 2}
	logFormats  = []logFormat{manifestLog, plainWAL, syncedWAL}
)

// build lets Pebble write and close a log. It also returns the offset of each record, and of the end of the last.
func (f logFormat) build(t *testing.T, records ...[]byte) (Log, []int) {
	var file bytes.Buffer
	var w interface {
		WriteRecord([]byte) (int64, error)
		Close() error
	}
	switch cfg := (record.LogWriterConfig{WriteWALSyncOffsets: func() bool { return f.header == 19 }}); f {
	case manifestLog:
		w = record.NewWriter(&file)
	case earlierWAL:
		w = record.NewLogWriter(&file, walNumber-2, cfg)
	default:
		w = record.NewLogWriter(&file, walNumber, cfg)
	}
	offsets := []int{0}
	for _, r := range records {
		end, err := w.WriteRecord(r)
		must(t, err)
		offsets = append(offsets, int(end))
	}
	must(t, w.Close())
	return Log{file.Bytes(), f.number}, offsets
}

func filler(n int) []byte { return bytes.Repeat([]byte("x"), n) }

func hasRecords(log Log, want ...[]byte) bool {
	return slices.EqualFunc(slices.Collect(log.Records()), want, bytes.Equal)
}

// overwrite returns a copy of a file after data was written to its start.
func overwrite(file, data []byte) []byte {
	return slices.Concat(data, file[min(len(data), len(file)):])
}

// listBackgrounds returns what a log may have overwritten: nothing, zeros, or an earlier WAL.
func (f logFormat) listBackgrounds(t *testing.T) map[string][]byte {
	backgrounds := map[string][]byte{"new": nil, "padded": make([]byte, 1000)}
	if f != manifestLog {
		earlier, _ := earlierWAL.build(t, filler(200), filler(400))
		backgrounds["recycled"] = earlier.Data
	}
	return backgrounds
}

// An intact log yields its records, however much of a block is left after one of them.
func TestIntactLogIsReadInFull(t *testing.T) {
	for _, f := range logFormats {
		for _, left := range []int{0, 1, f.header - 1, f.header, f.header + 1} {
			records := [][]byte{filler(chunkBlock - f.header - left), []byte("second"), {}}
			log, offsets := f.build(t, records...)
			want := LogEnd{Intact: offsets[len(records)], Closed: f != manifestLog}
			if end := log.FindEnd(); end != want || !hasRecords(log, records...) {
				t.Errorf("%+v, %d bytes left: got %+v or wrong records, want %+v", f, left, end, want)
			}
			for range log.Records() {
				break
			}
		}
	}
}

// A log ignores the chunks of other logs, and those after its trailer.
func TestForeignChunksAreIgnored(t *testing.T) {
	manifest, _ := manifestLog.build(t, []byte("edit"))
	wal, _ := syncedWAL.build(t, []byte("batch"))
	for _, log := range []Log{{wal.Data, 0}, {wal.Data, walNumber + 1}, {manifest.Data, 1}} {
		if !hasRecords(log) {
			t.Errorf("log %d has the records of another", log.Number)
		}
	}
	if !hasRecords(Log{slices.Concat(wal.Data, wal.Data), walNumber}, []byte("batch")) {
		t.Error("a record follows the trailer")
	}
	if (Log{Data: slices.Concat(manifest.Data, trailerPrefix, []byte{1, 0, 0, 0})}).FindEnd().Closed {
		t.Error("a manifest has a trailer")
	}
	for kind := range byte(16) {
		data := slices.Clone(wal.Data)
		data[typeOffset] = kind
		if hasRecords(Log{data, walNumber}) == (kind == wal.Data[typeOffset]) {
			t.Errorf("wrong records for the chunk type %d", kind)
		}
	}
}

// A crash can end a log after any byte. The complete records remain, and the rest counts as a torn write.
func TestTornLogEndsAfterLastCompleteRecord(t *testing.T) {
	records := [][]byte{[]byte("first"), {}, []byte("third")}
	for _, f := range logFormats {
		whole, offsets := f.build(t, records...)
		for name, background := range f.listBackgrounds(t) {
			for size := range offsets[len(records)] + 1 {
				log := Log{overwrite(background, whole.Data[:size]), f.number}
				complete := 0
				for complete < len(records) && bytes.HasPrefix(log.Data, whole.Data[:offsets[complete+1]]) {
					complete++
				}
				intact := offsets[complete]
				least := max(len(bytes.TrimRight(whole.Data[:size], "\x00"))-intact, 0)
				most := offsets[min(complete+1, len(records))] - intact
				switch {
				case size <= intact:
					most = 0
				case name == "recycled" && size-intact < trailerSize: // The header lacks the WAL's number.
					least, most = 0, len(log.Data)
				case name == "recycled" && size-intact < f.header:
					most = len(log.Data)
				}
				end := log.FindEnd()
				isTorn := end.Intact == intact && !end.Closed && !end.Continued
				if !isTorn || end.Dropped < least || end.Dropped > most || !hasRecords(log, records[:complete]...) {
					t.Errorf("%+v, %s file, %d bytes: got %+v, want %d records", f, name, size, end, complete)
				}
			}
		}
	}
}

// Any corrupt byte loses only its record, and is detected. It cannot be a torn write if a record follows.
func TestCorruptRecordIsDetected(t *testing.T) {
	records := [][]byte{[]byte("first"), []byte("second"), []byte("third")}
	for _, f := range logFormats {
		whole, offsets := f.build(t, records...)
		size := offsets[len(records)]
		for name, background := range f.listBackgrounds(t) {
			for at := range size {
				log := Log{overwrite(background, whole.Data[:size]), f.number}
				log.Data[at] ^= 0x40
				lost, _ := slices.BinarySearch(offsets[1:], at+1)
				want := LogEnd{Intact: offsets[lost], Dropped: size - offsets[lost], Continued: lost < len(records)-1}
				end := log.FindEnd()
				if field := at - offsets[lost]; field >= 4 && field <= typeOffset { // The chunk's end is unknown.
					end.Dropped = min(end.Dropped, want.Dropped)
				}
				if end != want || !hasRecords(log, slices.Delete(slices.Clone(records), lost, lost+1)...) {
					t.Errorf("%+v, %s file, byte %d: got %+v or wrong records, want %+v", f, name, at, end, want)
				}
			}
		}
	}
}

// The later chunks of a record do not show that its corrupt chunk was synced, but a later record does.
func TestCorruptChunkLosesWholeRecord(t *testing.T) {
	large := filler(2 * chunkBlock)
	for _, records := range [][][]byte{{large}, {large, large}} {
		log, _ := syncedWAL.build(t, records...)
		for chunk := range 3 {
			log.Data[chunk*chunkBlock]++
			want := LogEnd{Dropped: len(log.Data), Continued: len(records) > 1 || chunk == 2}
			if end := log.FindEnd(); end != want || !hasRecords(log, records[1:]...) {
				t.Errorf("%d records, chunk %d: got %+v or wrong records, want %+v", len(records), chunk, end, want)
			}
			log.Data[chunk*chunkBlock]--
		}
	}
}

// A trailer shows that a corrupt record is no torn write only if both share a sector.
func TestTrailerCountsOnlyWithinSector(t *testing.T) {
	const lengthField, payload = 5, 30
	for name, background := range syncedWAL.listBackgrounds(t) {
		for _, trailerAt := range []int{sectorSize - 1, sectorSize} {
			for _, at := range []int{lengthField, payload} {
				whole, _ := syncedWAL.build(t, filler(trailerAt-syncedWAL.header))
				log := Log{overwrite(background, whole.Data), walNumber}
				log.Data[at] ^= 0x40
				isFound := at == payload || name != "recycled" // Otherwise it is not known to be a trailer.
				if end := log.FindEnd(); end.Continued != (isFound && trailerAt < sectorSize) || end.Dropped == 0 {
					t.Errorf("%s file, trailer at %d, byte %d is corrupt: got %+v", name, trailerAt, at, end)
				}
			}
		}
	}
}

// A value can look like a trailer. That neither closes a WAL nor hides that it was recycled.
func TestValueIsNotMistakenForTrailer(t *testing.T) {
	for _, next := range []uint32{walNumber + 1, walNumber + 2} {
		lookalike := binary.LittleEndian.AppendUint32(slices.Clone(trailerPrefix), next)
		torn, offsets := syncedWAL.build(t, append(lookalike, "rest of the value"...))
		torn.Data = torn.Data[:offsets[1]-1]
		if end := torn.FindEnd(); end != (LogEnd{Dropped: len(torn.Data)}) {
			t.Errorf("a torn record contains the trailer %x: got %+v", next, end)
		}
		earlier, _ := earlierWAL.build(t, filler(10))
		if end := (Log{slices.Concat(earlier.Data, lookalike, filler(10)), walNumber}).FindEnd(); end != (LogEnd{}) {
			t.Errorf("a recycled file contains the trailer %x: got %+v", next, end)
		}
	}
	empty, _ := earlierWAL.build(t)
	whole, offsets := syncedWAL.build(t, filler(10))
	whole.Data = slices.Concat(whole.Data[:offsets[1]-1], []byte("y"), empty.Data)
	if end := whole.FindEnd(); end.Continued {
		t.Errorf("the trailer of an earlier WAL follows a torn record: got %+v", end)
	}
}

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
			if trailerOf == number-1 { // The earlier WAL was recycled too.
				data = append(data, "older content"...)
			}
			end := Log{data, number}.FindEnd()
			if end.Intact != intact || end.Closed != (isComplete && trailerOf == number) ||
				(end.Dropped == 0) != isComplete {
				t.Errorf("chunks %v, trailer of WAL %d: got %+v", kinds, trailerOf, end)
			}
		}
	}
}

// A WAL is closed only once its whole trailer is written.
func TestTornTrailerDoesNotCloseWAL(t *testing.T) {
	whole, offsets := syncedWAL.build(t, []byte("batch"))
	for size := offsets[1]; size < len(whole.Data); size++ {
		log := Log{whole.Data[:size], walNumber}
		if end := log.FindEnd(); end.Closed || end.Continued || end.Intact != offsets[1] {
			t.Errorf("%d bytes: got %+v", size, end)
		}
	}
}
