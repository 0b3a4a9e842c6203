package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"strings"
)

// GenerationFile is the file that remembers what the store was last marked with, so that a
// store that was lost, or put back from an older copy, is not taken for the one
// that made this node's promises.
type GenerationFile struct{ file File }

// Load reads it; 0 for a new node.
func (m GenerationFile) Load() (uint64, error) {
	text, err := m.file.Load()
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read the store generation: %w", err)
	}
	n, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("read the store generation: %s: %w", string(m.file), err)
	}
	return n, nil
}

// GenerationStore is an engine that can be marked.
type GenerationStore interface {
	Generation() uint64
	SetGeneration(uint64) error
}

// Set marks the store, and then notes it: so the store is never behind.
func (m GenerationFile) Set(e GenerationStore, n uint64) error {
	if err := e.SetGeneration(n); err != nil {
		return err
	}
	if err := m.file.Save([]byte(strconv.FormatUint(n, 10) + "\n")); err != nil {
		return fmt.Errorf("record the store generation: %w", err)
	}
	return nil
}
