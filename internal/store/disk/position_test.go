package disk

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"unkai/internal/store"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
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
		if _, err := inspectStore(new(nodeConfig(files.mount(t), 3))); isDamage(err) != (cfg.Sync != SyncAlways) {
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
	if _, err := Open(cfg); !isDamage(err) {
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
			db.Set(formatKey, encodeFormat(cfg.Buckets), nil),
			db.Set(countsKey, appendCounts(nil, store.Counts{}), nil),
			db.Set(generationKey, encodeNumbers(nil, generationKey, 2), nil),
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
		if _, err := Open(k.cfg); !isDamage(err) {
			t.Errorf("truncate=%t: got %v", truncate, err)
		}
	}
}
