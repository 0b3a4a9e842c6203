package disk

import (
	"io"
	"log/slog"
	"os"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store"
	"unkai/internal/store/storetest"
)

// silent is a log that nobody reads.
var silent = slog.New(slog.NewTextHandler(io.Discard, nil))

// small is a configuration for tests, with everything in memory.
func small(fs FS) Config {
	if fs != nil {
		fs = inSteps{fs}
	}
	return Config{Dir: "store", FS: fs, Buckets: storetest.Buckets, CacheBytes: 8 << 20, ReserveBytes: 1, Log: silent}
}

// rounds returns all in the full test tier and quick otherwise.
func rounds(all, quick int) int { return storetest.Iterations(all, quick) }

// stride is the step of a sweep that injects a fault at every operation in the full test tier.
func stride(quick int) int64 { return int64(rounds(1, quick)) }

// inSteps takes a file for another one in two steps. The pebble's file system in memory does so
// under a lock that it takes twice, and stands still for ever when it is copied in between.
type inSteps struct{ vfs.FS }

func (s inSteps) ReuseForWrite(old, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if err := s.Rename(old, name); err != nil {
		return nil, err
	}
	return s.OpenReadWrite(name, c)
}

func (s inSteps) Unwrap() vfs.FS { return s.FS }

// filesystem is a directory of the system's, in memory where there is one: the suites write one
// record after the other, and a real disk has to be waited for each time.
func filesystem(t *testing.T) string {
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
			if int(policy) >= rounds(3, 1) {
				t.Skip("only the WAL syncs differ; set UNKAI_FULL=1 to run it")
			}
			storetest.Run(t, func(t *testing.T, opts storetest.Options) store.Engine {
				if opts.LimitBytes != 0 {
					t.Skip("the limit of this engine is the disk's")
				}
				cfg := small(vfs.NewMem())
				cfg.Sync = policy
				return mustOpen(t, cfg)
			})
		})
	}
}

// TestSuiteTables makes tables of all that is written together.
func TestSuiteTables(t *testing.T) {
	storetest.Run(t, func(t *testing.T, opts storetest.Options) store.Engine {
		if opts.LimitBytes != 0 {
			t.Skip("the limit of this engine is the disk's")
		}
		return eager(mustOpen(t, small(vfs.NewMem())))
	})
}

// TestSuiteWithTails does so with records of always writable keys.
func TestSuiteWithTails(t *testing.T) {
	storetest.Run(t, storetest.WithCausalMeta(func(t *testing.T, opts storetest.Options) store.Engine {
		if opts.LimitBytes != 0 {
			t.Skip("the limit of this engine is the disk's")
		}
		return eager(mustOpen(t, small(vfs.NewMem())))
	}))
}

func TestSuiteRealFiles(t *testing.T) {
	storetest.Run(t, func(t *testing.T, opts storetest.Options) store.Engine {
		if opts.LimitBytes != 0 {
			t.Skip("the limit of this engine is the disk's")
		}
		cfg := small(nil)
		cfg.Dir = filesystem(t)
		return mustOpen(t, cfg)
	})
}

func TestSuiteDurable(t *testing.T) {
	for _, policy := range []SyncPolicy{SyncAlways, SyncInterval, SyncOff} {
		t.Run(policy.String(), func(t *testing.T) {
			storetest.RunDurable(t, func(t *testing.T) func(t *testing.T) store.Engine {
				cfg := small(nil)
				cfg.Dir = filesystem(t)
				cfg.Sync = policy
				return func(t *testing.T) store.Engine { return mustOpen(t, cfg) }
			})
		})
	}
}
