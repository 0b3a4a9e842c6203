package disk

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/disk/pebblefs"
	"unkai/internal/store/disk/salvage"
)

// The synced file may reach the disk before the unsynced WAL does. The start after the power failure
// may use another policy, and may crash too.
func TestPowerFailureIsNotDamage(t *testing.T) {
	for _, policies := range [][2]SyncPolicy{{SyncAlways, SyncOff}, {SyncOff, SyncAlways}, {SyncOff, SyncOff}} {
		mem := fileSet{}.mount(t)
		cfg := nodeConfig(mem, 0)
		cfg.Sync = policies[0]
		e := mustOpen(t, cfg)
		check(t, e.SetGeneration(3))
		writeEach(t, e, 5, 100)
		files := readFileSet(t, mem.CrashClone(vfs.CrashCloneCfg{})).replaceMatching("data/synced", readFileSet(t, mem))
		mustClose(t, e)
		_, err := salvage.Inspect(nodeConfig(files.mount(t), 3).Files())
		if salvage.IsDamage(err) != (cfg.Sync != SyncAlways) {
			t.Errorf("%v, same boot: got %v", policies, err)
		}
		reboot := func(fsys vfs.FS) {
			cfg := nodeConfig(fsys, 3)
			cfg.Sync, cfg.testBootID = policies[1], []byte("next boot")
			e := mustOpen(t, cfg)
			if e.Generation() != 3 {
				t.Errorf("%v: got generation %d", policies, e.Generation())
			}
			mustClose(t, e)
		}
		for _, crashed := range recordCrashes(files.mount(t), faultStride(3), reboot) {
			reboot(crashed)
		}
	}
}

func TestCrashDuringCreationIsNotDamage(t *testing.T) {
	run := func(fsys vfs.FS) { mustClose(t, mustOpen(t, nodeConfig(fsys, 0))) }
	for _, crashed := range recordCrashes(fileSet{}.mount(t), faultStride(3), run) {
		run(crashed)
	}
}

func TestLossAfterShutdownIsDamageUnderWeakPolicy(t *testing.T) {
	mem := fileSet{}.mount(t)
	cfg := nodeConfig(mem, 0)
	cfg.Sync = SyncOff
	e := mustOpen(t, cfg)
	old := readFileSet(t, mem)
	writeEach(t, e, 1, 100)
	mustClose(t, e)
	cfg.FS = readFileSet(t, mem.CrashClone(vfs.CrashCloneCfg{})).replaceMatching("/store/", old).mount(t)
	cfg.testBootID = []byte("next boot")
	if _, err := Open(cfg); !salvage.IsDamage(err) {
		t.Errorf("got %v", err)
	}
}

// Releases up to 0.3.0 ignore the synced file, and may continue with an older or a new store.
func TestRollbackIsNotDamage(t *testing.T) {
	h := newStoreHistory(t, false)
	for _, files := range []fileSet{h.files, h.old, nil} {
		cfg := nodeConfig(h.files.replaceMatching("/store/", files).mount(t), 2)
		db, err := pebble.Open(cfg.Dir, &pebble.Options{
			FS:                          cfg.FS,
			Logger:                      quietLogger{},
			FormatMajorVersion:          pebble.FormatValueSeparation,
			DisableAutomaticCompactions: true,
		})
		check(t, err)
		check(t, errors.Join(
			db.Set(layout.FormatKey, layout.EncodeFormat(cfg.Buckets), nil),
			db.Set(layout.CountsKey, layout.EncodeCounts(nil, store.Counts{}), nil),
			db.Set(layout.GenerationKey, layout.EncodeNumbers(nil, layout.GenerationKey, 2), nil),
			db.Close(),
		))
		for range 2 {
			mustClose(t, mustOpen(t, cfg))
		}
	}
}

func TestLastWriteIsMissedAfterKill(t *testing.T) {
	for _, truncate := range []bool{false, true} {
		cfg := testConfig(nil)
		cfg.Dir, cfg.SyncedFile = fastTempDir(t), filepath.Join(fastTempDir(t), "synced")
		e := mustOpen(t, cfg)
		if truncate { // The next commit restores the file
			check(t, os.Truncate(cfg.SyncedFile, 0))
		}
		writeEach(t, e, 3, 100)
		k := killStore(t, e)
		k.editFile("*.log", func(data []byte) []byte { return data[:slices.Max(recordOffsets(data))] })
		if _, err := Open(k.cfg); !salvage.IsDamage(err) {
			t.Errorf("truncate=%t: got %v", truncate, err)
		}
	}
}

// The synced file follows each commit. Only SyncAlways requires a commit after a reboot.
func TestSyncedFileFollowsCommits(t *testing.T) {
	for _, policy := range []SyncPolicy{SyncAlways, SyncOff} {
		s := openSmallStore(t, func(cfg *Config) { cfg.Sync, cfg.SyncedFile = policy, "synced" })
		load := func() layout.SyncedState {
			state, err := s.cfg.Files().Synced.Load()
			check(t, err)
			return state
		}
		opened := load().Acked
		check(t, s.SetGeneration(7))
		want := layout.Position{Generation: 7, Commit: opened.Commit + 1}
		wantDurable := map[SyncPolicy]layout.Position{SyncAlways: want, SyncOff: opened}[policy]
		if got := load(); got.Acked != want || got.Durable != wantDurable {
			t.Errorf("%v: got %+v after a commit at %+v", policy, got, opened)
		}
		if mustClose(t, s.Engine); load().Durable != want {
			t.Errorf("%v: got %+v after Close", policy, load())
		}
	}
}

// After a power failure under a weak policy, Open makes the recovered state the expected one. A crash at any step of
// that must not turn the allowed loss into damage.
func TestRecoveryFromPowerFailureIsDurable(t *testing.T) {
	files := newTinyStore(t)
	files["data/store/"+layout.UnsyncedFile] = []byte("earlier boot")
	files["data/synced"] = make([]byte, 3*layout.SyncedStateSize) // Torn
	for _, policy := range []SyncPolicy{SyncAlways, SyncOff} {
		mem := files.mount(t)
		cfg := nodeConfig(mem, 2)
		cfg.Sync = policy
		var e *Engine
		crashes := recordCrashes(mem, faultStride(9), func(fs vfs.FS) {
			cfg.FS = fs
			e = mustOpen(t, cfg)
		})
		synced := syncedFiles(t, mem)
		marker, wantMarker := string(synced["data/store/"+layout.UnsyncedFile]), map[SyncPolicy]string{
			SyncOff: "boot",
		}[policy]
		_, hasCheckpoint := synced["data/store/"+layout.CheckpointFile]
		if e.Generation() != 2 || hasCheckpoint || marker != wantMarker {
			t.Errorf("%v: generation %d, marker %q, checkpoint %t", policy, e.Generation(), marker, hasCheckpoint)
		}
		mustClose(t, e)
		for _, crashed := range append(crashes, synced.mount(t)) {
			if _, err := salvage.Inspect(nodeConfig(crashed, 2).Files()); err != nil {
				t.Errorf("%v: %v", policy, err)
			}
		}
	}
}

// A full disk must not keep the store from recording its position, while it has ballast to release.
func TestSyncedFileUsesBallast(t *testing.T) {
	for fault, isWritten := range map[error]bool{syscall.ENOSPC: true, syscall.EIO: false} {
		mem := fileSet{"data/store/ballast-0": make([]byte, 4096)}.mount(t)
		cfg := nodeConfig(errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpFileWriteAt && hasFile(layout.Directory{FS: mem, Path: "data/store"}, "ballast-0") {
				return fault
			}
			return nil
		})), 0)
		ballast, err := pebblefs.OpenBallast(mem, cfg.Dir, 1<<20)
		check(t, err)
		tracker := positionTracker{location: cfg.Files().Synced, log: discardLog, ballast: ballast}
		tracker.state.StoreID = 1
		tracker.syncState()
		cfg.FS = mem.CrashClone(vfs.CrashCloneCfg{})
		if got, err := cfg.Files().Synced.Load(); (got.StoreID == 1) != isWritten || err != nil {
			t.Errorf("%v: got %+v, %v", fault, got, err)
		}
	}
}
