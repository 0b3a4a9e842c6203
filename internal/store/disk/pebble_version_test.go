package disk

import (
	"bytes"
	"os"
	"testing"
)

const reviewedPebble = "github.com/cockroachdb/pebble/v2 v2.1.7"

const pebbleAssumptions = `
  - pebblefmt: the formats of the WAL, the manifest, markers, SSTable data blocks and blob files.
  - pebblefs.blobWriter: Pebble's buffer size and the footer's magic number reveal the last write.
  - pebblefs.BlobFS: Pebble opens a blob file only if the directory listing has it.
  - pebblefs.tableReader, blobReader: each read is one whole block or a footer.
  - pebblefs.Guard: the names of the write categories.
  - pebblefs.NoRecycleCleaner: a cleaner that needs file contents disables WAL recycling.
  - compactionBackoff: Pebble queries the disk usage where a compaction may wait.
  - blobRewriter: one rewrite runs at a time, and it creates its output first.
  - dueWriter.moveEntry: a SingleDelete after two Sets at worst leaves the entry.
  - memTableFilter: OnlyReadGuaranteedDurable reads exactly the SSTables, and Open replays no WAL into
    the mutable memtable.
  - readFlushedMetadata: a read-only Open writes nothing but the lock file.`

func TestPebbleVersionWasReviewed(t *testing.T) {
	mod, err := os.ReadFile("../../../go.mod")
	check(t, err)
	if !bytes.Contains(mod, []byte(reviewedPebble+"\n")) {
		t.Errorf("Pebble's version has changed. Check these undocumented behaviors, then update reviewedPebble:%s", pebbleAssumptions)
	}
}
