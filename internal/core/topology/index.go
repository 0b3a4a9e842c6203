package topology

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
)

// IndexTable holds the definitions of the secondary indexes.
type IndexTable struct {
	// Indexes are sorted by number. LastIndexNumber is the highest number ever assigned.
	Indexes         []Index `json:"indexes,omitempty"`
	LastIndexNumber uint32  `json:"index_numbers,omitempty"`
}

// Index is a secondary index on one JSON field of the values whose keys have a prefix. Number is
// never reused, so stored entries cannot be mistaken for those of another index.
type Index struct {
	Number uint32 `json:"number"`
	Prefix []byte `json:"prefix"`
	Field  string `json:"field"`
}

// MaxIndexes is the maximum number of indexes. A write parses its value once per matching index.
const MaxIndexes = 64

// Errors of indexes.
var (
	// ErrNoIndex reports that the index does not exist.
	ErrNoIndex = errors.New("no such index; see 'unkai index list'")
	// ErrIndexExists reports that an index with the same prefix and field exists.
	ErrIndexExists = errors.New("the index already exists")
)

func (t *IndexTable) findIndex(prefix []byte, field string) int {
	return slices.IndexFunc(t.Indexes, func(index Index) bool {
		return index.Field == field && bytes.Equal(index.Prefix, prefix)
	})
}

// AddIndex adds an index. Nodes start building it when they see the new topology. The prefix must not overlap a
// namespace with hash tags (hash_tags.go).
func (t *Topology) AddIndex(prefix []byte, field string) (Topology, error) {
	index := Index{Number: t.LastIndexNumber + 1, Prefix: append([]byte{}, prefix...), Field: field}
	switch err := index.validate(); {
	case err != nil:
		return Topology{}, fmt.Errorf("topology: %w", err)
	case t.findIndex(prefix, field) >= 0:
		return Topology{}, fmt.Errorf("topology: %w", ErrIndexExists)
	case len(t.Indexes) == MaxIndexes:
		return Topology{}, fmt.Errorf("topology: the cluster already has the maximum of %d indexes", MaxIndexes)
	}
	if err := t.checkIndexOfGroups(&index); err != nil {
		return Topology{}, err
	}
	next := t.cloneNext()
	next.Indexes = append(slices.Clone(t.Indexes), index)
	next.LastIndexNumber = index.Number
	return next, nil
}

// RemoveIndex removes an index. Nodes drop its entries when they see the new topology.
func (t *Topology) RemoveIndex(prefix []byte, field string) (Topology, error) {
	i := t.findIndex(prefix, field)
	if i < 0 {
		return Topology{}, fmt.Errorf("topology: %w", ErrNoIndex)
	}
	next := t.cloneNext()
	next.Indexes = slices.Delete(slices.Clone(t.Indexes), i, i+1)
	if len(next.Indexes) == 0 {
		next.Indexes = nil
	}
	return next, nil
}

func (index *Index) validate() error {
	isSpaceOrControl := func(c byte) bool { return c <= ' ' || c == 0x7f }
	if len(index.Prefix) > kv.MaxKeyLen || slices.ContainsFunc(index.Prefix, isSpaceOrControl) {
		return fmt.Errorf("invalid key prefix %q: must be at most %d bytes, with no spaces or control characters",
			index.Prefix, kv.MaxKeyLen)
	}
	_, err := terms.ParsePath(index.Field)
	return err
}

func (t *IndexTable) validateIndexes() error {
	if len(t.Indexes) > MaxIndexes {
		return fmt.Errorf("%d indexes exceed the maximum of %d", len(t.Indexes), MaxIndexes)
	}
	last := uint32(0)
	for i := range t.Indexes {
		index := &t.Indexes[i]
		if err := index.validate(); err != nil {
			return err
		}
		if index.Number <= last || index.Number > t.LastIndexNumber || t.findIndex(index.Prefix, index.Field) != i {
			return fmt.Errorf("index %d is duplicated or out of order", index.Number)
		}
		last = index.Number
	}
	return nil
}
