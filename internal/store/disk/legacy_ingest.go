package disk

import (
	"bytes"

	"github.com/cockroachdb/pebble/v2"
)

// Releases up to 0.2.0 ingested received buckets as SSTables. This file recovers a store that crashed
// during or after such an ingestion. The store may hold unused files, and the provisional counts that
// layout/counts.go describes. See docs/decisions/storage.md#group-commit.

// incomingPrefix starts the names of SSTables that were written but not ingested.
const incomingPrefix = "incoming-"

// wasIngested reports whether the SSTable that starts with key was ingested. readCounts then adds that SSTable's
// provisional delta to the counts. If the key is unreadable, wasIngested consults the SSTable bounds in Pebble's
// metadata.
func (d *database) wasIngested(key []byte) (bool, error) {
	if _, ok, err := readKey(d, bytes.Clone(key), 0); err == nil {
		return ok, nil
	}
	levels, err := d.SSTables()
	for _, tables := range levels {
		for i := range tables {
			first := &tables[i].Smallest
			if first.Kind() == pebble.InternalKeyKindSet && bytes.Equal(first.UserKey, key) {
				return true, nil
			}
		}
	}
	return false, err
}
