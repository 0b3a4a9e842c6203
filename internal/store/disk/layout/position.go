package layout

import (
	"cmp"
	"hash/crc32"
	"slices"
)

// A store that has lost its last writes, or was restored from an old copy, looks intact. To detect
// that, the store records its position in a file outside its directory, the synced file. Open compares
// the two in salvage.Inspect. See docs/decisions/recovery.md#detecting-lost-data.

// Position is a point in a store's history. Every batch stores the store's ID and its own commit
// number under PositionKey. Pebble's sequence numbers cannot serve, because its manifest also counts
// the writes that are only in the WAL.
//
// Releases up to 0.3.0 do not count commits, but they advance the generation when they start. The generation
// therefore takes precedence.
type Position struct {
	Generation uint64
	Commit     uint64
}

// IsBefore reports whether a store reaches p before q.
func (p Position) IsBefore(q Position) bool {
	return cmp.Or(cmp.Compare(p.Generation, q.Generation), cmp.Compare(p.Commit, q.Commit)) < 0
}

// PositionKey holds the store's ID and its last commit number.
var PositionKey = MetaKey("position")

// SyncedState is the content of disk.Config.SyncedFile. The zero value requires nothing of a store.
type SyncedState struct {
	StoreID uint64   // Random; 0 before the first counted commit
	Boot    uint64   // Hash of the operating system's boot ID at the write; 0 if unknown
	Acked   Position // Survives a process crash
	Durable Position // Survives a power failure
}

// SyncedStateSize is the size of one copy of the state. The file holds two, in case a write is torn.
const SyncedStateSize = 6*8 + 4

// syncedLabel seeds the file's checksum. A later format must use another label.
var syncedLabel = []byte("synced 1")

// Encode returns one copy of the state. It overwrites buf.
func (s *SyncedState) Encode(buf []byte) []byte {
	return EncodeNumbers(buf, syncedLabel, s.StoreID, s.Boot, s.Acked.Generation, s.Acked.Commit,
		s.Durable.Generation, s.Durable.Commit)
}

// RequiredPosition returns the position that an intact store has reached. If the system has not rebooted since the
// state was written, no power failure can have lost an acknowledged write.
func (s *SyncedState) RequiredPosition(bootID []byte) Position {
	if s.Boot != 0 && s.Boot == HashBootID(bootID) {
		return s.Acked
	}
	return s.Durable
}

// HashBootID returns the value of SyncedState.Boot.
func HashBootID(id []byte) uint64 { return uint64(crc32.Checksum(id, Castagnoli)) }

// SyncedFile is the location of disk.Config.SyncedFile. The zero value means that there is none.
type SyncedFile struct {
	Dir  Directory
	Name string
}

// Load returns the zero state if the file is missing or torn.
func (f SyncedFile) Load() (s SyncedState, err error) {
	if f.Name == "" {
		return s, nil
	}
	data, err := f.Dir.ReadFile(f.Name)
	if err != nil && !IsLostFile(err) {
		return s, err
	}
	for stored := range slices.Chunk(data, SyncedStateSize) {
		err := decodeNumbers(syncedLabel, stored, &s.StoreID, &s.Boot,
			&s.Acked.Generation, &s.Acked.Commit, &s.Durable.Generation, &s.Durable.Commit)
		if err == nil {
			break
		}
	}
	return s, nil
}

// Remove durably removes the file, if there is one.
func (f SyncedFile) Remove() error {
	if f.Name == "" {
		return nil
	}
	return f.Dir.Remove(f.Name)
}
