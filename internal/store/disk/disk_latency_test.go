package disk

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"unkai/internal/store"
	"unkai/internal/store/disk/pebblefs"
)

func TestOnlyConsecutiveSlowCommitsAreSteady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var timer commitTimer
		commit := func(latency time.Duration, want bool) {
			t.Helper()
			timer.start(0)
			time.Sleep(latency)
			var sampler sync.WaitGroup // Lets the race detector check the lock
			sampler.Go(func() { timer.isSteadilySlow() })
			timer.finish()
			if sampler.Wait(); timer.isSteadilySlow() != want {
				t.Fatalf("after %d slow commits, got %t", timer.slowCommits, !want)
			}
		}
		for range 2 {
			for i := range minSlowCommits + 1 {
				commit(slowCommit, i+1 >= minSlowCommits)
			}
			commit(slowCommit-1, false)
		}
	})
}

// A probe measures an idle disk. It is skipped after a recent commit, and on a full disk that was fast.
func TestProbeKeepsDiskLatencyCurrent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var syncTime atomic.Int64
		s := openSmallStore(t, func(cfg *Config) {
			cfg.FS = errorfs.Wrap(cfg.FS, errorfs.InjectorFunc(func(op errorfs.Op) error {
				if op.Kind == errorfs.OpFileSyncData {
					time.Sleep(time.Duration(syncTime.Load()))
				}
				return nil
			}))
		})
		s.put("k", itemAt(1, 1))
		mustDrop(t, s.Engine, 1) // A probe must not repeat the batch of the write
		const ms = time.Millisecond
		for i, c := range []struct {
			idle, syncTime time.Duration
			isFull         bool
			want           time.Duration
		}{
			{minTestWriteInterval - 1, 5 * ms, false, 0},
			{1, 5 * ms, false, 5 * ms},
			{minTestWriteInterval, 30 * ms, true, 5 * ms},
			{0, 30 * ms, false, 30 * ms},
			{minTestWriteInterval, 2 * ms, true, 2 * ms},
		} {
			time.Sleep(c.idle)
			syncTime.Store(int64(c.syncTime))
			s.space.full.Store(c.isFull)
			if s.MeasureDisk(); s.DiskLatency().Round(ms) != c.want {
				t.Errorf("probe %d: the latency is %v, want %v", i, s.DiskLatency(), c.want)
			}
		}
		syncTime.Store(int64(time.Second))
		done := s.startWrite(newWrite("slow", store.Record{}, tombstoneAt(1)))
		if time.Sleep(100 * ms); s.DiskLatency().Round(ms) != 100*ms {
			t.Errorf("during a commit, the latency is %v", s.DiskLatency())
		}
		check(t, done.wait())
		syncTime.Store(0)
		checkCounts(t, s.Engine)
	})
}

func TestStatsReportDiskBoundStore(t *testing.T) {
	for _, c := range []struct {
		sublevels   int64
		score       int32
		slowCommits int
		want        bool
	}{
		{pacedSublevels - 1, deviceBoundScore - 1, minSlowCommits - 1, false},
		{pacedSublevels, 0, 0, true},
		{0, deviceBoundScore, 0, true},
		{0, 0, minSlowCommits, true},
	} {
		e := newEngine(testConfig(nil))
		e.db.guard, e.db.blobFiles = new(pebblefs.Guard), new(pebblefs.BlobFS)
		e.db.backlog.sublevels.Store(c.sublevels)
		e.db.device.score.Store(c.score)
		e.commits.timer.slowCommits = c.slowCommits
		e.db.newEventListener().WriteStallBegin(pebble.WriteStallBeginInfo{})
		if got := e.Stats(); got.IsDiskBound != c.want || got.Level0Depth != c.sublevels || got.WriteStalls != 1 {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}
