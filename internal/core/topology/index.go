package topology

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"unkai"
	"unkai/internal/core/terms"
)

// Index has the keys that begin with a prefix be found by what a field of their JSON values holds.
// Its number is its own for good: what is stored under it is never that of another.
type Index struct {
	Number uint32 `json:"number"`
	Prefix []byte `json:"prefix"`
	Field  string `json:"field"`
}

const (
	// MaxIndexes is how many there can be. A write reads its value once for each that fits its key.
	MaxIndexes = 64
	// indexLevel is that of the first release whose nodes keep them.
	indexLevel = 2
	// termsLevel is that of the first release which tells values from the terms given with them.
	termsLevel = 3
)

// Errors of indexes.
var (
	// ErrIndexesUnsupported says that a node of the earlier release may take part still.
	ErrIndexesUnsupported = errors.New("the earlier release does not support indexes: upgrade all nodes, run 'unkai upgrade finish' and try again")
	// ErrNoIndex says that there is no such index.
	ErrNoIndex = errors.New("no such index; see 'unkai index list'")
	// ErrIndexExists says that there is one like that already.
	ErrIndexExists = errors.New("the index already exists")
)

// SupportsExplicitTerms reports whether values may be kept behind terms that clients give with them.
func (t *Topology) SupportsExplicitTerms() bool { return t != nil && t.FeatureLevel() >= termsLevel }

func (t *Topology) findIndex(prefix []byte, field string) int {
	return slices.IndexFunc(t.Indexes, func(x Index) bool { return x.Field == field && bytes.Equal(x.Prefix, prefix) })
}

// AddIndex is the topology with another index, whose nodes begin to build it.
func (t *Topology) AddIndex(prefix []byte, field string) (Topology, error) {
	x := Index{Number: t.LastIndexNumber + 1, Prefix: append([]byte{}, prefix...), Field: field}
	switch err := x.check(); {
	case t.FeatureLevel() < indexLevel:
		return Topology{}, fmt.Errorf("topology: %w", ErrIndexesUnsupported)
	case err != nil:
		return Topology{}, fmt.Errorf("topology: %w", err)
	case t.findIndex(prefix, field) >= 0:
		return Topology{}, fmt.Errorf("topology: %w", ErrIndexExists)
	case len(t.Indexes) == MaxIndexes:
		return Topology{}, fmt.Errorf("topology: the cluster already has the maximum of %d indexes", MaxIndexes)
	}
	next := t.next()
	next.Indexes, next.LastIndexNumber = append(slices.Clone(t.Indexes), x), x.Number
	return next, nil
}

// RemoveIndex is the topology without one, whose nodes forget it.
func (t *Topology) RemoveIndex(prefix []byte, field string) (Topology, error) {
	at := t.findIndex(prefix, field)
	if at < 0 {
		return Topology{}, fmt.Errorf("topology: %w", ErrNoIndex)
	}
	next := t.next()
	if next.Indexes = slices.Delete(slices.Clone(t.Indexes), at, at+1); len(next.Indexes) == 0 {
		next.Indexes = nil
	}
	return next, nil
}

func (x *Index) check() error {
	if len(x.Prefix) > unkai.MaxKeyLen || slices.ContainsFunc(x.Prefix, func(c byte) bool { return c <= ' ' || c == 0x7f }) {
		return fmt.Errorf("invalid key prefix %q: must be at most %d bytes, with no spaces or control characters", x.Prefix, unkai.MaxKeyLen)
	}
	_, err := terms.ParsePath(x.Field)
	return err
}

// validIndexes says what is wrong with them all.
func (t *Topology) validIndexes() error {
	if len(t.Indexes) > MaxIndexes {
		return fmt.Errorf("%d indexes exceed the maximum of %d", len(t.Indexes), MaxIndexes)
	}
	if t.LastIndexNumber > 0 && t.FeatureLevel() < indexLevel {
		return ErrIndexesUnsupported
	}
	last := uint32(0)
	for i := range t.Indexes {
		x := &t.Indexes[i]
		if err := x.check(); err != nil {
			return err
		}
		if x.Number <= last || x.Number > t.LastIndexNumber || t.findIndex(x.Prefix, x.Field) != i {
			return fmt.Errorf("index %d is duplicated or out of order", x.Number)
		}
		last = x.Number
	}
	return nil
}
