package disk

import (
	"cmp"
	"errors"
	"hash/crc32"
	"log/slog"
	"math/rand/v2"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store/disk/pebblefs"
)

// A store that has lost its last writes, or was restored from an old copy, looks intact. To detect
// that, the store records its position in a file outside its directory, the synced file. Open compares
// the two in inspection.checkPosition. See docs/decisions/recovery.md#detecting-lost-data.

// position is a point in a store's history. Every batch stores the store's ID and its own commit
// number under positionKey. Pebble's sequence numbers cannot serve, because its manifest also counts
// the writes that are only in the WAL.
//
// Releases up to 0.3.0 do not count commits, but they advance the generation when they start. The generation
// therefore takes precedence.
type position struct {
	generation uint64
	commit     uint64
}

func (p position) isBefore(q position) bool {
	return cmp.Or(cmp.Compare(p.generation, q.generation), cmp.Compare(p.commit, q.commit)) < 0
}

var positionKey = metaKey("position")

// syncedState is the content of Config.SyncedFile. The zero value requires nothing of a store.
type syncedState struct {
	storeID uint64   // Random; 0 before the first counted commit
	boot    uint64   // Hash of the writer's boot ID; 0 if unknown
	acked   position // Survives a process crash
	durable position // Survives a power failure
}

// syncedStateSize is the size of one copy of the state. The file holds two, in case a write is torn.
const syncedStateSize = 6*8 + 4

// syncedLabel seeds the file's checksum. A later format must use another label.
var syncedLabel = []byte("synced 1")

func (s *syncedState) encode(buf []byte) []byte {
	return encodeNumbers(buf, syncedLabel, s.storeID, s.boot, s.acked.generation, s.acked.commit,
		s.durable.generation, s.durable.commit)
}

// requiredPosition returns the position that an intact store has reached.
func (s *syncedState) requiredPosition(bootID []byte) position {
	if s.boot != 0 && s.boot == hashBootID(bootID) {
		return s.acked
	}
	return s.durable
}

func hashBootID(id []byte) uint64 { return uint64(crc32.Checksum(id, castagnoli)) }

// syncedFile is the location of Config.SyncedFile. The zero value means that there is none.
type syncedFile struct {
	dir  directory
	name string
}

func (c *Config) syncedFile() syncedFile {
	if c.SyncedFile == "" {
		return syncedFile{}
	}
	fsys := c.directory().fs
	return syncedFile{directory{fsys, fsys.PathDir(c.SyncedFile)}, fsys.PathBase(c.SyncedFile)}
}

// load returns the zero state if the file is missing or torn.
func (f syncedFile) load() (s syncedState, err error) {
	if f.name == "" {
		return s, nil
	}
	data, err := f.dir.readFile(f.name)
	if err != nil && !isLostFile(err) {
		return s, err
	}
	for stored := range slices.Chunk(data, syncedStateSize) {
		err := decodeNumbers(syncedLabel, stored, &s.storeID, &s.boot,
			&s.acked.generation, &s.acked.commit, &s.durable.generation, &s.durable.commit)
		if err == nil {
			break
		}
	}
	return s, nil
}

func (f syncedFile) remove() error {
	if f.name == "" {
		return nil
	}
	return f.dir.remove(f.name)
}

// positionTracker numbers the commits, and records the last one in the synced file. Only the
// committer uses it while the store is open.
//
// The file is never ahead of the store. A failed write leaves an earlier position or a torn file, so
// it weakens the detection but does not stop the store.
type positionTracker struct {
	location syncedFile
	policy   SyncPolicy
	log      *slog.Logger
	ballast  *pebblefs.Ballast

	state     syncedState
	isStarted bool     // syncState has run; until then, the file keeps the previous run's state
	isFailing bool     // The last write failed and was logged
	file      vfs.File // Nil until it could be opened
	buf       []byte
}

// stampBatch adds the next commit number to a batch.
func (t *positionTracker) stampBatch(b *pebble.Batch) error {
	if t.state.storeID == 0 {
		t.state.storeID = rand.Uint64() | 1 // Never 0
	}
	t.buf = encodeNumbers(t.buf, positionKey, t.state.storeID, t.state.acked.commit+1)
	return b.Set(positionKey, t.buf, nil)
}

// recordCommit must be called after a stamped batch is committed and before it is acknowledged.
func (t *positionTracker) recordCommit() {
	t.state.acked.commit++
	t.recordState()
}

// recordGeneration must be called after a generation is committed.
func (t *positionTracker) recordGeneration(n uint64) {
	if n != t.state.acked.generation {
		t.state.acked.generation = n
		t.recordState()
	}
}

func (t *positionTracker) recordState() {
	if t.policy == SyncAlways {
		t.state.durable = t.state.acked
	}
	if t.isStarted {
		t.reportError(t.writeState())
	}
}

// syncState records durably that all commits are on disk. The first call starts the recording.
// The store calls it when it opens, and when it closes without an error.
func (t *positionTracker) syncState() {
	if t.location.name == "" {
		return
	}
	t.isStarted = true
	t.state.durable = t.state.acked
	err := t.writeState()
	if pebblefs.IsDiskFull(err) && t.ballast.ReleaseFile(0) { // 0 allows the release of the last ballast file
		err = t.writeState()
	}
	if err == nil {
		err = errors.Join(t.file.SyncData(), t.location.dir.sync())
	}
	t.reportError(err)
}

// writeState overwrites the file in place, which needs no free space on most file systems. It uses no
// memory mapping, because a page fault on a hung disk blocks the garbage collector and the whole process.
func (t *positionTracker) writeState() error {
	if t.file == nil {
		dir := t.location.dir
		f, err := dir.fs.OpenReadWrite(dir.join(t.location.name), vfs.WriteCategoryUnspecified)
		if err != nil {
			return err
		}
		t.file = f
	}
	t.buf = t.state.encode(t.buf)
	t.buf = append(t.buf, t.buf...)
	_, err := t.file.WriteAt(t.buf, 0)
	return err
}

func (t *positionTracker) reportError(err error) {
	if err != nil && !t.isFailing {
		t.log.Warn("failed to record the store's position; the next start may not detect lost writes", "err", err,
			"hint", diskHint)
	}
	t.isFailing = err != nil
}

func (t *positionTracker) close() error {
	if t.file == nil {
		return nil
	}
	return t.file.Close()
}
