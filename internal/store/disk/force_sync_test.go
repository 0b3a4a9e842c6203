package disk

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// Other nodes delete data because this store has reported some state as durable. A power failure must not
// undo that state, whatever the sync policy.
func TestForcedSyncSurvivesPowerLoss(t *testing.T) {
	const keys = 20
	for name, force := range map[string]func(*Engine) error{
		"barrier": func(e *Engine) error {
			done := newWaiter()
			e.Barrier(&store.Write{ForceSync: true, Callback: done})
			return done.wait()
		},
		"minimum ballot": func(e *Engine) error { return e.RaiseMinBallot(0, kv.MakeBallot(1, 1)) },
		"watermark":      func(e *Engine) error { return e.SetWatermark(0, kv.Watermark{Counter: 1, Seat: 1}) },
	} {
		t.Run(name, func(t *testing.T) {
			mem := vfs.NewCrashableMem()
			cfg := testConfig(mem)
			cfg.Sync = SyncOff
			e := mustOpen(t, cfg)
			writeEach(t, e, keys, 100)
			check(t, force(e))
			cfg.FS = mem.CrashClone(vfs.CrashCloneCfg{})
			mustClose(t, e)

			e = mustOpen(t, cfg)
			defer mustClose(t, e)
			if got := e.Stats().Items; got != keys {
				t.Errorf("the store has %d of %d keys", got, keys)
			}
		})
	}
}
