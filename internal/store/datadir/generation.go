package datadir

import (
	"fmt"
	"strconv"
)

// GenerationFile records the store's last generation number outside the store. It reveals a store
// that was lost or restored from an older copy, and so lacks this node's Paxos promises.
//
// The generation is a counter that the node raises in both places, at each start and periodically while it runs.
// A store with a lower generation than this file is therefore not the one that the node last used.
type GenerationFile struct{ file File }

// Load returns the recorded generation, or 0 for a new node.
func (f GenerationFile) Load() (uint64, error) {
	return f.file.loadUint("store generation", 64)
}

// GenerationStore is a storage engine that persists a generation number.
type GenerationStore interface {
	Generation() uint64
	SetGeneration(uint64) error
}

// Set writes the generation to the store and then to the file, so a crash in between does not leave the store
// behind. A power failure under a weak sync policy can; see disk.Config.MinGeneration.
func (f GenerationFile) Set(store GenerationStore, n uint64) error {
	if err := store.SetGeneration(n); err != nil {
		return err
	}
	if err := f.file.Save([]byte(strconv.FormatUint(n, 10) + "\n")); err != nil {
		return fmt.Errorf("record the store generation: %w", err)
	}
	return nil
}
