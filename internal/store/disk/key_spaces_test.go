package disk

import (
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
)

// A restore writes keys in hash order. If its SSTables overlapped, each compaction would rewrite the earlier keys.
func TestWritesInHashOrderProduceDisjointTables(t *testing.T) {
	e := mustOpen(t, Config{Dir: t.TempDir(), ReserveBytes: 1, Log: discardLog, Sync: SyncOff})
	defer mustClose(t, e)
	for bucket := range kv.Bucket(3) {
		done := make(doneSignal, 1)
		w := &store.Write{Bucket: bucket, Hash: uint64(bucket) << 54, Key: []byte("key"), Callback: done}
		w.Record = benchRecord(1<<16, []byte("value"))
		w.Record.Item.Expiry = 1 << 45
		e.Write(w)
		<-done
		check(t, w.Err)
		check(t, e.db.Flush())
	}
	levels, err := e.db.SSTables()
	check(t, err)
	recordTables := 0
	for _, level := range levels {
		for _, table := range level {
			first, last := table.Smallest.UserKey[0], table.Largest.UserKey[0]
			if first != last {
				t.Errorf("an SSTable spans the key spaces %d to %d", first, last)
			}
			if first == layout.RecordSpace {
				recordTables++
			}
		}
	}
	if recordTables == 0 {
		t.Error("no SSTable holds only records")
	}
}
