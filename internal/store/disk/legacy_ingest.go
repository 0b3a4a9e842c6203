package disk

import (
	"bytes"
	"errors"

	"github.com/cockroachdb/pebble/v2"
)

// Earlier releases ingested received buckets as SSTables. This file recovers a store that crashed
// during or after such an ingestion. The store may hold unused files and provisional counts: a
// delta that applies only if a given key exists. See docs/decisions/group-commit.md.

// incomingPrefix starts the names of SSTables that were written but not ingested.
const incomingPrefix = "incoming-"

// wasIngested reports whether the SSTable that starts with key was ingested. If the key is
// unreadable, it consults the SSTable bounds in Pebble's metadata.
func (e *Engine) wasIngested(key []byte) (bool, error) {
	_, closer, err := e.db.Get(key)
	switch {
	case err == nil:
		return true, closer.Close()
	case errors.Is(err, pebble.ErrNotFound):
		return false, nil
	}
	levels, err := e.db.SSTables()
	for _, tables := range levels {
		for i := range tables {
			if first := &tables[i].Smallest; first.Kind() == pebble.InternalKeyKindSet && bytes.Equal(first.UserKey, key) {
				return true, nil
			}
		}
	}
	return false, err
}

// finalizeCounts replaces provisional counts with the plain format, which every release can read.
func (e *Engine) finalizeCounts() error {
	if !e.countsProvisional || e.hasFailed.Load() {
		return nil
	}
	b := e.db.NewBatch()
	if err := e.putCounts(b); err != nil {
		return err
	}
	return e.commitBatch(b)
}
