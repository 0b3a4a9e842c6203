package disk

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"

	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
)

// A checkpoint holds state that the node has derived from the records, such as the Merkle trees. It spares
// the start after a graceful shutdown a scan; see docs/decisions/storage.md#starting-without-a-scan.
//
// A checkpoint has two parts: its data in layout.CheckpointFile, and a seal under checkpointKey. The seal
// holds the store's generation and the SHA-256 hash of the data, and follows the node's last change of a
// record. The checkpoint is used only if both parts match:
//
//   - Every release advances the generation when it starts, which invalidates the seal. Releases up
//     to 0.2.0 ignore both parts.
//   - A torn or corrupt file, or one from another store or another shutdown, has another hash.
//   - A WAL that has lost its last writes has lost the seal too. Pebble's manifest can lose its tail while
//     the seal survives, so salvage.DropTail removes layout.CheckpointFile before it truncates a torn file.
//
// A checkpoint would hide unreadable records from repair. Open therefore removes the file if a blob
// file is missing, and no checkpoint is saved after a read has found a corrupt record.

var checkpointKey = layout.MetaKey("checkpoint")

func (e *Engine) sealCheckpoint(data []byte) []byte {
	hash := sha256.Sum256(data)
	return binary.LittleEndian.AppendUint64(hash[:], e.Generation())
}

// SaveCheckpoint implements store.Checkpointer. It never uses the space reserved for a full disk.
// The checkpoint is valid until the generation changes.
func (e *Engine) SaveCheckpoint(data []byte) error {
	if err := e.writeCheckpoint(data); err != nil {
		return fmt.Errorf("saving a checkpoint: %w", errors.Join(err, e.dir.Remove(layout.CheckpointFile)))
	}
	return nil
}

func (e *Engine) writeCheckpoint(data []byte) error {
	if e.health.hasFailed.Load() {
		return store.ErrFailed
	}
	switch s := e.Stats(); {
	case s.Full:
		return store.ErrFull
	case s.Corrupt > 0 || s.MissingFiles > 0:
		return errors.New("the store has found corrupt records")
	}
	if err := errors.Join(e.dir.WriteFile(layout.CheckpointFile, data), e.dir.Sync()); err != nil {
		return err
	}
	return e.commits.runExclusive(func() error { return e.commits.commitKey(checkpointKey, e.sealCheckpoint(data)) })
}

// TakeCheckpoint implements store.Checkpointer. Call it before SetGeneration.
func (e *Engine) TakeCheckpoint() ([]byte, error) {
	data, err := e.dir.ReadFile(layout.CheckpointFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err == nil {
		err = e.checkSeal(data)
	}
	if err := errors.Join(err, e.dir.Remove(layout.CheckpointFile)); err != nil {
		return nil, fmt.Errorf("loading the checkpoint: %w", err)
	}
	return data, nil
}

var errStaleCheckpoint = errors.New("the file is corrupt, or the store has changed since it was saved")

func (e *Engine) checkSeal(data []byte) error {
	seal, ok, err := readKey(e.db, bytes.Clone(checkpointKey), 0)
	if err == nil && (!ok || !bytes.Equal(seal, e.sealCheckpoint(data))) {
		return errStaleCheckpoint
	}
	return err
}
