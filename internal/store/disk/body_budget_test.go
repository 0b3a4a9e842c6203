package disk

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"unkai/internal/store"
)

func TestSlowDeviceHoldsFewLargeBodies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys, valueLen, budget = 20, 300_000, 1 << 20
		var isSlow atomic.Bool
		var waiting atomic.Int64
		resume := make(chan struct{})
		cfg := testConfig(errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if isSlow.Load() && op.Kind == errorfs.OpFileReadAt && strings.HasSuffix(op.Path, ".blob") {
				waiting.Add(1)
				<-resume
			}
			return nil
		})))
		e, done := mustOpen(t, cfg), newWaiter()
		for i := range uint64(keys) {
			e.Write(&store.Write{Hash: i, Key: fmt.Append(nil, i), Record: benchRecord(1<<16, make([]byte, valueLen)), Callback: done})
			if err := done.wait(); err != nil {
				t.Fatal(err)
			}
		}
		if err := e.db.Flush(); err != nil {
			t.Fatal(err)
		}
		mustClose(t, e)
		cfg.MemTableBytes = budget
		e = mustOpen(t, cfg) // The caches are empty again
		defer mustClose(t, e)
		read := func(i uint64) {
			if f, _, err := e.Get(0, i, fmt.Append(nil, i), nil, store.NoAccess); err != nil || len(f.Record.Item.Value) != valueLen {
				t.Errorf("key %d: got %d bytes and error %v", i, len(f.Record.Item.Value), err)
			}
		}
		read(0) // Opens the blob file
		isSlow.Store(true)
		var readers sync.WaitGroup
		for i := range uint64(keys - 1) {
			readers.Go(func() { read(i + 1) })
		}
		synctest.Wait()
		if got := waiting.Load(); got != budget/valueLen {
			t.Errorf("%d bodies wait for the device, want %d", got, budget/valueLen)
		}
		close(resume)
		readers.Wait()
	})
}
