package disk

import (
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/base/atomicutil"
	"unkai/internal/store"
)

type testObserver struct {
	note   atomic.Pointer[string]
	synced atomic.Uint64
}

func (o *testObserver) OnSynced(commit uint64) { atomicutil.StoreMax(&o.synced, commit) }

func (o *testObserver) NextNote(buf []byte) (page byte, note []byte, ok bool) {
	if text := o.note.Swap(nil); text != nil {
		return 255, append(buf, *text...), true
	}
	return 0, buf, false
}

// A reported commit and its note survive a power failure, under every sync policy.
func TestObserverSeesOnlySyncedCommits(t *testing.T) {
	for _, policy := range []SyncPolicy{SyncAlways, SyncOff} {
		s := openSmallStore(t, func(c *Config) { c.Sync = policy })
		var o testObserver
		s.ObserveCommits(&o)
		before := o.synced.Load()
		o.note.Store(new("note"))
		s.put("a", itemAt(1, 10))
		if isReported := o.synced.Load() > before; isReported != (policy == SyncAlways) {
			t.Errorf("%v: the write was reported: %t", policy, isReported)
		}
		if err := s.startBarrier(store.Write{ForceSync: true}).wait(); err != nil {
			t.Fatal(err)
		}
		cfg := s.cfg
		cfg.FS = s.files.CrashClone(vfs.CrashCloneCfg{})
		crashed := mustOpen(t, cfg)
		commit, notes := crashed.Opened()
		if commit <= before || commit != o.synced.Load() || len(notes) != 1 || string(notes[0]) != "note" {
			t.Errorf("%v: the store opened at commit %d with %q; it had reported %d", policy, commit, notes,
				o.synced.Load())
		}
		mustClose(t, crashed)
	}
}

// restlessObserver always has a changed note.
type restlessObserver struct{ testObserver }

func (*restlessObserver) NextNote(buf []byte) (page byte, note []byte, ok bool) {
	return 0, append(buf, "note"...), true
}

func TestCommitEndsWhileNotesChange(t *testing.T) {
	s := openSmallStore(t, func(*Config) {})
	var o restlessObserver
	s.ObserveCommits(&o)
	before := o.synced.Load()
	s.put("a", itemAt(1, 10))
	if o.synced.Load() <= before {
		t.Error("the write was not reported")
	}
}
