package disk

import (
	"io"
	"log/slog"
	"math"
	"os"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store"
	"unkai/internal/store/storetest"
	"unkai/internal/test/testenv"
)

var discardLog = slog.New(slog.NewTextHandler(io.Discard, nil))

// testConfig returns a configuration for a small store.
func testConfig(fs FS) Config {
	if fs != nil {
		fs = twoStepReuseFS{fs}
	}
	return Config{
		Dir: "store", FS: fs, Buckets: storetest.Buckets, CacheBytes: 8 << 20, ReserveBytes: 1, Log: discardLog,
	}
}

// withInlineValues returns the configuration of a store that keeps all values in its SSTables, as 0.2.0 did.
func withInlineValues(cfg Config) Config {
	cfg.minBlobBytes = math.MaxInt32
	return cfg
}

// seedCount returns quick in the gate, and a third of that under the race detector. The full tier runs up to three
// times as many, and a long run all.
func seedCount(all, quick int) int {
	return testenv.Reduce(testenv.BySize(quick, min(all, 3*quick), all), (quick+2)/3)
}

// faultStride returns the step between injected faults: 1 in the full test tier and quick
// otherwise. Under the race detector it takes a longer, odd step.
func faultStride(quick int) int64 { return int64(testenv.Reduce(testenv.ByTier(quick, 1), 2*quick+1)) }

// twoStepReuseFS implements ReuseForWrite as a rename and an open. Pebble's in-memory version takes
// a lock twice, and deadlocks if the file system is cloned in between.
type twoStepReuseFS struct{ vfs.FS }

func (s twoStepReuseFS) ReuseForWrite(old, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if err := s.Rename(old, name); err != nil {
		return nil, err
	}
	return s.OpenReadWrite(name, c)
}

func (s twoStepReuseFS) Unwrap() vfs.FS { return s.FS }

// fastTempDir returns a real directory, on tmpfs if possible. The suites write one record at a
// time, and would wait for a physical disk on each write.
func fastTempDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("/dev/shm", "unkai-store-")
	if err != nil {
		return t.TempDir()
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}

func mustOpen(t testing.TB, cfg Config) *Engine {
	t.Helper()
	e, err := Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return e
}

func mustClose(t testing.TB, e *Engine) {
	t.Helper()
	if err := e.Close(); err != nil {
		t.Error(err)
	}
}

func TestSuite(t *testing.T) {
	for _, policy := range []SyncPolicy{SyncAlways, SyncInterval, SyncOff} {
		t.Run(policy.String(), func(t *testing.T) {
			if int(policy) >= testenv.ByTier(1, 3) {
				t.Skip("only the WAL syncs differ; set UNKAI_FULL=1 to run it")
			}
			storetest.Run(t, func(t *testing.T, opts storetest.Options) store.Engine {
				if opts.LimitBytes != 0 {
					t.Skip("this engine is limited only by the disk")
				}
				cfg := testConfig(vfs.NewMem())
				cfg.Sync = policy
				return mustOpen(t, cfg)
			})
		})
	}
}

// TestSuiteWithCausalMeta runs the suite with records of always-writable keys.
func TestSuiteWithCausalMeta(t *testing.T) {
	testenv.SkipIfShort(t)
	storetest.Run(t, storetest.WithCausalMeta(func(t *testing.T, opts storetest.Options) store.Engine {
		if opts.LimitBytes != 0 {
			t.Skip("this engine is limited only by the disk")
		}
		return mustOpen(t, testConfig(vfs.NewMem()))
	}))
}

func TestSuiteRealFiles(t *testing.T) {
	testenv.SkipIfShort(t)
	storetest.Run(t, func(t *testing.T, opts storetest.Options) store.Engine {
		if opts.LimitBytes != 0 {
			t.Skip("this engine is limited only by the disk")
		}
		cfg := testConfig(nil)
		cfg.Dir = fastTempDir(t)
		return mustOpen(t, cfg)
	})
}

func TestSuiteDurable(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, policy := range []SyncPolicy{SyncAlways, SyncInterval, SyncOff} {
		t.Run(policy.String(), func(t *testing.T) {
			storetest.RunDurable(t, func(t *testing.T) func(t *testing.T) store.Engine {
				cfg := testConfig(nil)
				cfg.Dir = fastTempDir(t)
				cfg.Sync = policy
				return func(t *testing.T) store.Engine { return mustOpen(t, cfg) }
			})
		})
	}
}

// setRawKey stores a Pebble key through the committer, so that the memtable filter knows of it.
func setRawKey(e *Engine, key, value []byte) error {
	return e.commits.runExclusive(func() error { return e.commits.commitKey(key, value) })
}
