package backup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/ring"
	"unkai/internal/test/testenv"
)

const day = 24 * time.Hour

// site is the cluster of a web site. It has the cache "cache:" and the small namespace "plan:".
type site struct {
	*fakeCluster
	rng *rand.Rand
}

func newSite() site {
	s := site{newCluster(0), rand.New(rand.NewPCG(1, 2))}
	s.settings = &Settings{Namespaces: []Namespace{
		{Prefix: "cache:", Evict: true}, {Prefix: "plan:"},
	}}
	return s
}

// add stores n new keys. Unless ttl is 0, each expires at a random time within it.
func (s site) add(prefix string, n int, ttl time.Duration) {
	for range n {
		k := kv.Listed{Key: fmt.Append(nil, prefix, s.rng.Uint64())}
		k.Hash = ring.Digest(k.Key)
		if ttl != 0 {
			k.Item.Expiry = time.Now().UnixMilli() + 1 + s.rng.Int64N(ttl.Milliseconds())
		}
		s.keys[k.Hash] = k
	}
}

// remove deletes about a percentage of the keys with a prefix.
func (s site) remove(prefix string, percent uint64) {
	salt := s.rng.Uint64() | 1
	maps.DeleteFunc(s.keys, func(hash uint64, k kv.Listed) bool {
		return strings.HasPrefix(string(k.Key), prefix) && (hash*salt>>32)%100 < percent
	})
}

func (s site) passDay() {
	time.Sleep(day)
	now := time.Now().UnixMilli()
	maps.DeleteFunc(s.keys, func(_ uint64, k kv.Listed) bool { return k.Item.Expiry != 0 && k.Item.Expiry <= now })
}

// tryBackUp does what 'unkai backup' does, with --keep unless that is 0. It returns the pinned backups.
func (s site) tryBackUp(t *testing.T, path string, keep int) ([]Snapshot, error) {
	t.Helper()
	u := &Updater{Source: s.source(), Settings: s.settings, Workers: 1, PinsBeforeLoss: true}
	if keep == 0 {
		if err := update(t, u, path); err != nil {
			return nil, err
		}
		pruned, err := u.Dir.PruneReleased()
		return pruned.Pinned, err
	}
	series, err := OpenSeries(path)
	must(t, err)
	u.Dir, err = series.OpenCurrent(s.id)
	must(t, err)
	defer func() { must(t, u.Dir.Close(), series.Close()) }()
	if err := u.Update(t.Context()); err != nil || !u.Dir.Manifest.IsWhole() {
		return nil, err
	}
	newest, err := series.Save(u.Dir)
	must(t, err)
	pruned, err := series.Prune(newest, keep)
	return pruned.Pinned, err
}

func (s site) mustBackUp(t *testing.T, path string, keep int) []Snapshot {
	t.Helper()
	held, err := s.tryBackUp(t, path, keep)
	must(t, err)
	return held
}

// checkPinned fails unless there is one pinned backup, and that is intact and has exactly the keys of want.
func checkPinned(t *testing.T, what string, held []Snapshot, want map[string]string) {
	t.Helper()
	if len(held) != 1 {
		t.Fatalf("%s: %d backups are held", what, len(held))
	}
	if got := restoreValues(t, held[0].Path); !maps.Equal(got, want) {
		t.Fatalf("%s: the held backup has %d keys, want %d", what, len(got), len(want))
	}
}

func (s site) values() map[string]string {
	return (&convertingCluster{fakeCluster: s.fakeCluster}).values()
}

// inBothModes runs a test in virtual time, without --keep and with --keep 1.
func inBothModes(t *testing.T, test func(t *testing.T, keep int)) {
	for keep := range 2 {
		t.Run(fmt.Sprint("keep=", keep), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, keep) })
		})
	}
}

// No update of an ordinary month pins a backup. On each day, a copy of the site also suffers a mistake, after which new
// keys arrive and the backups continue.
func TestMonthOfNightlyBackups(t *testing.T) {
	testenv.SkipIfShort(t)
	mistakes := []struct {
		prefix  string
		percent uint64
	}{{"", 100}, {"plan:", 100}, {"session:", 100}, {"user:", 90}}
	inBothModes(t, func(t *testing.T, keep int) {
		s, path := newSite(), t.TempDir()
		s.add("user:", 200, 0)
		s.add("plan:", 5, 0)
		s.add("session:", 200, 7*day)
		s.mustBackUp(t, path, keep)
		for date := range 31 {
			saved := s.values()
			s.passDay()
			s.remove("session:", 60) // Logouts
			s.remove("user:", 2)
			s.remove("cache:", 100)
			traffic := []int{10, 10, 10, 10, 10, 2, 1}[date%7]
			for i, mistake := range mistakes {
				if testenv.ByTier(i != date%len(mistakes), false) {
					continue
				}
				unlucky := newSite()
				unlucky.keys, unlucky.rng = maps.Clone(s.keys), rand.New(rand.NewPCG(3, 4))
				unlucky.remove(mistake.prefix, mistake.percent)
				unlucky.add("session:", 300, 7*day)
				unlucky.add("user:", 300, 0)
				copied := filepath.Join(t.TempDir(), "copy")
				must(t, os.CopyFS(copied, os.DirFS(path)))
				unlucky.mustBackUp(t, copied, keep)
				checkPinned(t, fmt.Sprint("day ", date, mistake), unlucky.mustBackUp(t, copied, keep), saved)
			}
			s.add("session:", 20*traffic, 7*day)
			s.add("visit:", 30*traffic, day)
			s.add("cache:", 30*traffic, 0)
			s.add("user:", traffic, 0)
			if held := s.mustBackUp(t, path, keep); len(held) > 0 {
				t.Fatalf("day %d: %s is held", date, held[0].Path)
			}
		}
	})
}

func TestWhichLossesAreLarge(t *testing.T) {
	for _, c := range []struct {
		hasTTL                    bool
		expected, vanished, added int64
		want                      bool
	}{
		{false, 0, 0, 0, false},
		{false, 1, 1, 0, true},
		{false, 1, 1, 1, false},
		{false, 10, 10, 9, true},
		{false, 100, 50, 50, false},
		{false, 100, 51, 1000, true},
		{false, 100, 25, 0, false},
		{false, 100, 26, 0, true},
		{false, 100, 26, 1, false},
		{false, 40, minVanished - 1, 0, false},
		{false, 40, minVanished, 0, true},
		{true, 100, 90, 40, false},
		{true, 100, 89, 38, true},
		{true, 100, 91, 1000, true},
		{true, minVanished - 1, minVanished - 1, 0, false},
		{true, minVanished, minVanished, 0, true},
	} {
		l := Loss{HasTTL: c.hasTTL, Expected: c.expected, Vanished: c.vanished, added: c.added}
		if l.isLarge() != c.want {
			t.Errorf("%+v: got %t", c, !c.want)
		}
	}
}

func TestHoldInUnusualRuns(t *testing.T) {
	for name, lose := range map[string]func(t *testing.T, s site, path string, keep int){
		"namespace removed with its keys": func(_ *testing.T, s site, _ string, _ int) {
			s.remove("plan:", 100)
			s.settings = nil
		},
		"run during a long delete": func(_ *testing.T, s site, _ string, _ int) { s.remove("user:", 40) },
		"interrupted run": func(t *testing.T, s site, path string, keep int) {
			s.remove("", 100)
			u := &Updater{Source: s.source(), Settings: s.settings, PinsBeforeLoss: true}
			u.ReadSettings = func(context.Context) (*Settings, error) { return nil, context.Canceled }
			if err := update(t, u, filepath.Join(path, []string{"", CurrentName}[keep])); err == nil {
				t.Fatal("the run has finished")
			}
		},
		"incomplete run": func(t *testing.T, s site, path string, keep int) {
			s.remove("", 100)
			s.settings.MayBeOutdated = true
			s.mustBackUp(t, path, keep)
			s.settings.MayBeOutdated = false
		},
		"current deleted": func(t *testing.T, s site, path string, _ int) {
			s.remove("", 100)
			must(t, os.RemoveAll(filepath.Join(path, CurrentName)))
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, keep int) {
				s, path := newSite(), t.TempDir()
				s.add("user:", 200, 0)
				s.add("plan:", 5, 0)
				s.mustBackUp(t, path, keep)
				saved := s.values()
				s.passDay()
				lose(t, s, path, keep)
				checkPinned(t, name, s.mustBackUp(t, path, keep), saved)
			})
		})
	}
}

// A flush holds the backup however few keys it has removed, unless it has spared the keys that have vanished.
func TestFlushHoldsTheBackup(t *testing.T) {
	for name, c := range map[string]struct {
		before, after map[string]uint32 // The flushes at the start and at the end of the update
		isPinned      bool
	}{
		"before the run":      {map[string]uint32{"": 6}, map[string]uint32{"": 6}, true},
		"during the run":      {nil, map[string]uint32{"cart:": 6}, true},
		"before the last run": {map[string]uint32{"": 5}, map[string]uint32{"": 5}, false},
		"of other keys":       {nil, map[string]uint32{"": 6, "cart:": 0}, false},
	} {
		s, path := newSite(), t.TempDir()
		s.settings.Epoch = 5
		s.add("cart:", 100, 30*day)
		s.mustBackUp(t, path, 0)
		s.remove("cart:", 10)
		s.add("cart:", 100, 30*day)
		u := &Updater{Source: s.source(), Settings: &Settings{Epoch: 6, Flushes: c.before}, PinsBeforeLoss: true}
		u.ReadSettings = func(context.Context) (*Settings, error) { return &Settings{Epoch: 6, Flushes: c.after}, nil }
		must(t, update(t, u, path))
		held, err := ListSnapshots(path)
		if must(t, err); (len(held) == 1) != c.isPinned {
			t.Errorf("%s: %d backups are held", name, len(held))
		}
	}
}

// A runaway delete removes about a fifth of the remaining keys before each update.
func TestLossOverSeveralRuns(t *testing.T) {
	for _, c := range []struct {
		ttl        time.Duration
		keep, runs int
		wantPinned []int // By update
	}{{0, 0, 3, []int{1}}, {0, 1, 3, []int{1}}, {0, 7, 3, []int{0, 1}}, {9999 * day, 7, 4, []int{0, 3}}} {
		synctest.Test(t, func(t *testing.T) {
			s, path := newSite(), t.TempDir()
			s.add("user:", 1000, c.ttl)
			var saved []map[string]string
			var held []Snapshot
			for range c.runs + 1 {
				held, saved = s.mustBackUp(t, path, c.keep), append(saved, s.values())
				time.Sleep(time.Minute)
				s.remove("user:", 19)
			}
			if len(held) != len(c.wantPinned) {
				t.Fatalf("%+v: %d backups are held", c, len(held))
			}
			for i, run := range c.wantPinned {
				checkPinned(t, fmt.Sprint(c), held[i:i+1], saved[run])
			}
		})
	}
}

// A machine whose clock is behind must not mistake expired keys for lost ones.
func TestClusterTimeDecidesExpiration(t *testing.T) {
	s, path := newSite(), t.TempDir()
	s.add("session:", 100, day)
	s.mustBackUp(t, path, 0)
	clear(s.keys)
	u := &Updater{Source: s.source(), PinsBeforeLoss: true}
	u.ClockOffset = day
	if must(t, update(t, u, path)); len(u.Losses) > 0 {
		t.Errorf("got %+v", u.Losses[0])
	}
}

// No update gives up a pin. At the limit, only an update that needs another one fails.
func TestHoldsHaveALimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, path := newSite(), t.TempDir()
		replacePlans := func() ([]Snapshot, error) {
			s.passDay()
			s.remove("plan:", 100)
			s.add("plan:", minVanished, 0)
			return s.tryBackUp(t, path, 0)
		}
		for range MaxPinned + 1 {
			_, err := replacePlans()
			must(t, err)
		}
		held, saved := s.mustBackUp(t, path, 0), s.values()
		if _, err := replacePlans(); !errors.Is(err, ErrTooManyPins) || !maps.Equal(restoreValues(t, path), saved) {
			t.Fatalf("got %v, or the backup has changed", err)
		}
		must(t, Release(path, filepath.Base(held[0].Path)))
		if after := s.mustBackUp(t, path, 0); len(after) != MaxPinned || exists(held[0].Path, manifestName) {
			t.Errorf("%d backups are held, or the released one remains", len(after))
		}
	})
}

// The pin must be durable before the update replaces the backup.
func TestFailedFsyncLosesNoHold(t *testing.T) {
	failEachCall(t, func(failure *fault) error {
		replaceFsync(t, func(*os.File) error { return nil })
		f, _ := newBackup("0..max 1:a=1")
		path := f.write(t)
		newUpdater := func() *Updater { return &Updater{Source: newScriptedSource("0..max"), PinsBeforeLoss: true} }
		replaceFsync(t, func(*os.File) error { return failure.next() })
		err := update(t, newUpdater(), path)
		replaceFsync(t, func(*os.File) error { return nil })
		must(t, update(t, newUpdater(), path))
		held, listErr := ListSnapshots(path)
		must(t, listErr)
		checkPinned(t, fmt.Sprint("fsync ", failure.at), held, map[string]string{"a": "1"})
		return err
	})
}
