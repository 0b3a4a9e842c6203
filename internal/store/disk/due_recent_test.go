package disk

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
	"unkai/internal/test/testenv"
)

// countDueKeys returns the pages and the single entries that the index has in Pebble.
func countDueKeys(t *testing.T, e *Engine) (pages, entries int) {
	t.Helper()
	it, err := e.db.NewIter(&pebble.IterOptions{
		LowerBound: []byte{layout.DueSpace}, UpperBound: []byte{layout.DueSpace + 1},
	})
	check(t, err)
	for it.First(); it.Valid(); it.Next() {
		if entry, _ := splitDueKey(it.Key()); entry.Due == store.NeverDue {
			pages++
		} else {
			entries++
		}
	}
	check(t, it.Close())
	return pages, entries
}

func TestDuePagesAreBoundedAndRemoved(t *testing.T) {
	const keys = 2000
	cfg := testConfig(vfs.NewMem())
	cfg.MemTableBytes = 256 << 10
	e := mustOpen(t, cfg)
	defer mustClose(t, e)
	for range 2 { // The second pass needs the memory of the first
		writeExpiring(t, e, 1, keys)
		checkDueIndex(t, e)
		if pages, entries := countDueKeys(t, e); pages == 0 || entries < keys/2 || entries > keys*2/3 {
			t.Errorf("got %d pages and %d single entries, want about half of %d keys in pages", pages, entries, keys)
		}
		var purges []store.PurgeRequest
		for _, entry := range listDue(t, e, 1) {
			purges = append(purges, store.PurgeRequest{Hash: entry.Hash, Key: entry.Key, Ballot: 1 << 16})
		}
		e.PurgeAll(1, purges)
		if pages, entries := countDueKeys(t, e); pages+entries > 0 {
			t.Errorf("%d pages and %d single entries remain", pages, entries)
		}
	}
}

func TestDuePagesSurvivePowerLoss(t *testing.T) {
	testenv.SkipIfShort(t)
	mem := vfs.NewCrashableMem()
	e := mustOpen(t, testConfig(mem))
	defer func() { mustClose(t, e) }()
	rng := rand.New(rand.NewPCG(1, 2))
	ballots := map[int]kv.Ballot{}
	for range 300 {
		switch rng.IntN(15) {
		case 0:
			mem = mem.CrashClone(vfs.CrashCloneCfg{})
			mustClose(t, e)
			e = mustOpen(t, testConfig(mem))
		case 1:
			check(t, e.DropBucket(0)) // Its range is next to the pages
			clear(ballots)
		case 2:
			check(t, e.RemoveStaleDue(0, listDue(t, e, 0)))
		default:
			done := make(waiter, 5)
			for range cap(done) {
				i := rng.IntN(20)
				key, old := fmt.Sprint("key-", i), ballots[i]
				r := benchRecord(old+1<<16, []byte("value"))
				r.Item.Expiry = []int64{0, 1000, 1001, store.MaxDue}[rng.IntN(4)]
				if rng.IntN(4) == 0 {
					r.Item = kv.Item{}
					r.Tombstone = true
				}
				ballots[i] = r.Ballot
				e.Write(&store.Write{Hash: testHash(key), Key: []byte(key), ExpectedBallot: old, ExpectedPromise: old, Record: r, Callback: done})
			}
			for range cap(done) {
				check(t, done.wait())
			}
		}
		checkDueIndex(t, e)
		if !slices.IsSortedFunc(listDue(t, e, 0), func(a, b store.DueEntry) int { return compareDue(&a, &b) }) {
			t.Fatal("the entries are out of order")
		}
	}
}

func TestScanDueMergesBackfilledEntries(t *testing.T) {
	e := mustOpen(t, testConfig(vfs.NewMem()))
	defer mustClose(t, e)
	writeExpiring(t, e, 1, 10)
	check(t, e.BackfillDue(1))
	if got := len(listDue(t, e, 1)); got != 10 {
		t.Errorf("got %d entries, want 10", got)
	}
}

func TestUnreadableDuePageRebuildsIndex(t *testing.T) {
	cfg := testConfig(vfs.NewMem())
	e := mustOpen(t, cfg)
	writeExpiring(t, e, 1, 10)
	check(t, setRawKey(e, duePageKey(math.MaxUint32), []byte("short")))
	mustClose(t, e)
	e = mustOpen(t, cfg)
	defer mustClose(t, e)
	backfillBuckets(t, e, 0, cfg.Buckets)
	checkDueIndex(t, e)
	if pages, _ := countDueKeys(t, e); pages > 0 {
		t.Errorf("%d pages remain", pages)
	}
}

// The sweeper reads a bucket's recent entries while the committer drops it. The race detector checks the lock.
func TestRecentEntriesAreReadDuringDrop(t *testing.T) {
	e := mustOpen(t, testConfig(vfs.NewMem()))
	defer mustClose(t, e)
	writeExpiring(t, e, 1, 3)
	recent := &e.commits.due.recent
	var reader sync.WaitGroup
	reader.Go(func() { recent.copyEntries(1, store.DueNow, store.MaxDue) })
	mustDrop(t, e, 1)
	reader.Wait()
	if left := recent.copyEntries(1, store.DueNow, store.MaxDue); len(left) > 0 {
		t.Errorf("the drop has left %v", left)
	}
}
