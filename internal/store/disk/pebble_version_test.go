package disk

import (
	"bytes"
	"fmt"
	"os"
	"path"
	"reflect"
	"runtime"
	"strings"
	"testing"
)

const reviewedPebble = "github.com/cockroachdb/pebble/v2 v2.1.7"

// pebbleAssumptions lists the undocumented behaviors of Pebble that the store relies on. Each has a test
// that fails if Pebble changes it.
var pebbleAssumptions = []struct {
	test     func(*testing.T)
	behavior string // Starts with the code that relies on it
}{
	{TestPebbleFileFormatsAreParsed, "pebblefmt: the formats of the WAL, the manifest, markers, SSTable data blocks and blob files."},
	{TestPebbleLastBlobWriteIsRecognizable, "pebblefs.blobWriter: Pebble's buffer size and the footer's magic number reveal the last write."},
	{TestPebbleOpensOnlyListedBlobFiles, "pebblefs.BlobFS: Pebble opens a blob file only if the directory listing has it."},
	{TestPebbleReadsWholeBlocks, "pebblefs.tableReader, blobReader: each read is one whole block or a footer."},
	{TestPebbleWriteCategories, "pebblefs.Guard: the names of the write categories."},
	{TestPebbleCleanerDisablesWALRecycling, "pebblefs.NoRecycleCleaner: a cleaner that needs file contents disables WAL recycling."},
	{TestPebbleCompactionCanWaitWithoutLock, "compactionBackoff: Pebble holds no lock when a compaction creates an SSTable or queries the disk usage."},
	{TestPebbleRewritesOneBlobFileAtATime, "blobRewriter: one rewrite runs at a time, and it creates its output first."},
	{TestPebbleSingleDeleteLosesNoLaterSet, "dueWriter.moveEntry: a SingleDelete after two Sets at worst leaves the entry."},
	{TestPebbleDurableIteratorReadsOnlySSTables, "memTableFilter: OnlyReadGuaranteedDurable reads exactly the SSTables, and sees a flush by its FlushEnd event."},
	{TestPebbleFlushesTheReplayedWAL, "memTableFilter: Open replays no WAL into the mutable memtable."},
	{TestPebbleReadOnlyOpenWritesNothing, "readFlushedMetadata: a read-only Open writes nothing but the lock file."},
	{TestPebbleIteratorHasReaderProvider, "bypassBlockCache: an iterator opens blob files through a private field."},
}

func TestPebbleVersionWasReviewed(t *testing.T) {
	mod, err := os.ReadFile("../../../go.mod")
	check(t, err)
	if bytes.Contains(mod, []byte(reviewedPebble+"\n")) {
		return
	}
	var list strings.Builder
	for _, a := range pebbleAssumptions {
		fullName := runtime.FuncForPC(reflect.ValueOf(a.test).Pointer()).Name()
		fmt.Fprintf(&list, "\n  - %s\n    %s", strings.TrimPrefix(path.Ext(fullName), "."), a.behavior)
	}
	t.Errorf("Pebble's version has changed. The store relies on the undocumented behaviors below. "+
		"Run their tests with 'go test ./internal/store/disk -run ^TestPebble', then update reviewedPebble:%s", &list)
}
