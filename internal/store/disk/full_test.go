package disk

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai"
	"unkai/internal/store"
	"unkai/internal/store/storetest"
)

// tenant writes to a store whose disk is full at times, and knows what has to be there.
type tenant struct {
	t    *testing.T
	e    *Engine
	kept map[string]unkai.Ballot // 0: deleted and purged
}

func newTenant(t *testing.T, e *Engine) *tenant {
	return &tenant{t, e, map[string]unkai.Ballot{}}
}

// ended is a Done for one who waits for many writes.
type ended chan *store.Write

func (d ended) WriteDone(w *store.Write) { d <- w }

// set writes values under names that begin with prefix, as many as n bytes take, until one is
// refused.
func (k *tenant) set(prefix string, n, size int) (err error) {
	together := min(1000, 1<<20/size) // a MiB
	value := noise(size)
	for at := 0; at < n/size && err == nil; at += together {
		var keys []string
		for i := range min(together, n/size-at) {
			keys = append(keys, fmt.Sprint(prefix, at+i))
		}
		err = k.write(keys, func(b unkai.Ballot) store.Record { return benchRecord(b, value) })
	}
	return err
}

// write writes a record of each key.
func (k *tenant) write(keys []string, record func(unkai.Ballot) store.Record) (err error) {
	done := make(ended, 1000)
	for part := range slices.Chunk(keys, cap(done)) {
		for _, key := range part {
			old := k.kept[key]
			h := testHash(key)
			k.e.Write(&store.Write{
				Bucket: unkai.Bucket(h % storetest.Buckets), Hash: h, Key: []byte(key),
				ExpectedBallot: old, ExpectedPromise: old, Record: record(unkai.MakeBallot(old.Counter()+1, 1)), Callback: done,
			})
		}
		for range part {
			if w := <-done; w.Err != nil {
				err = w.Err
			} else {
				k.kept[string(w.Key)] = w.Record.Ballot
			}
		}
		if err != nil {
			break
		}
	}
	return err
}

// remove deletes a key, and purges it.
func (k *tenant) remove(key string) error {
	old := k.kept[key]
	b := unkai.MakeBallot(old.Counter()+1, 1)
	h := testHash(key)
	bucket := unkai.Bucket(h % storetest.Buckets)
	d := newWaiter()
	k.e.Write(&store.Write{
		Bucket: bucket, Hash: h, Key: []byte(key), ExpectedBallot: old, ExpectedPromise: old, Callback: d,
		Record: store.Record{Ballot: b, Promise: b, Tombstone: true},
	})
	if err := d.wait(); err != nil {
		return err
	}
	k.kept[key] = b
	if err := k.e.Purge(bucket, h, []byte(key), b); err != nil {
		return err
	}
	k.kept[key] = 0
	return nil
}

// deletes does something that has to work on a full disk. On a busy machine it may have to be
// asked for again, since compactions, which make room, do not keep up.
func (k *tenant) deletes(do func() error) {
	k.t.Helper()
	eventually(k.t, func() error {
		err := do()
		if err != nil && !errors.Is(err, store.ErrFull) {
			k.t.Fatal(err)
		}
		return err
	})
}

// check reads everything.
func (k *tenant) check() {
	k.t.Helper()
	for key, want := range k.kept {
		h := testHash(key)
		f, _, err := k.e.Get(unkai.Bucket(h%storetest.Buckets), h, []byte(key), nil, store.NoAccess)
		if err != nil || f.Record.Ballot != want {
			k.t.Fatalf("%s is at %v, want %v: %v", key, f.Record.Ballot, want, err)
		}
	}
}

// A store counts what it takes of a disk, and a small one is not taken by its logs.
func TestCountsWhatItTakes(t *testing.T) {
	d := newSmallDisk(vfs.NewMem(), 64<<20)
	e := mustOpen(t, on(d))
	defer mustClose(t, e)
	k := newTenant(t, e)
	for range 8 { // a log for each
		if err := k.set("k", 2<<20, 10_000); err != nil {
			t.Fatal(err)
		}
		if err := e.db.Flush(); err != nil {
			t.Fatal(err)
		}
	}
	eventually(t, func() error { // files go a little later
		e.space.look()
		d.mu.Lock()
		defer d.mu.Unlock()
		var logs int64
		for name, f := range d.files {
			if strings.HasSuffix(name, ".log") {
				logs += f.takes
			}
		}
		if most := d.size / 6; logs > most {
			return fmt.Errorf("logs take %d bytes of %d", logs, d.size)
		}
		takes := d.taken - int64(e.space.ballast.bytes())
		if used := e.Stats().UsedBytes; used < takes-1<<20 || used > takes+1<<20 {
			return fmt.Errorf("it says that it takes %d, and takes %d", used, takes)
		}
		return nil
	})
}

// Others have taken the disk to its last byte. A store with little in it, and a full one,
// reads and deletes, is opened again, and has room for growth when the others have gone.
func TestFullToItsLastByte(t *testing.T) {
	for _, much := range []int{4 << 20, 64 << 20} {
		t.Run(fmt.Sprint(much>>20, "MiB"), func(t *testing.T) {
			if testing.Short() && much > 4<<20 {
				t.Skip("too slow under the race detector")
			}
			d := newSmallDisk(vfs.NewMem(), 64<<20)
			e := mustOpen(t, on(d))
			k := newTenant(t, e)
			if err := k.set("k", much, 10_000); err != nil && !errors.Is(err, store.ErrFull) {
				t.Fatal(err)
			}
			keys := slices.Sorted(maps.Keys(k.kept))
			for range 4 {
				d.left(0)
				for range len(keys) / 5 {
					k.deletes(func() error { return k.remove(keys[0]) })
					keys = keys[1:]
				}
				k.check()
				d.left(0)
				mustClose(t, e)
				e = mustOpen(t, on(d))
				k.e = e
				k.check()
			}
			d.left(d.size)
			eventually(t, func() error { return k.set("new", 1<<20, 2000) })
			k.check()
			mustClose(t, e)
		})
	}
}

// What files of the store give back others take at once. What it keeps for itself they do not
// get: it deletes for as long as there is anything.
func TestOthersTakeAll(t *testing.T) {
	d := newSmallDisk(vfs.NewMem(), 64<<20)
	e := mustOpen(t, on(d))
	defer mustClose(t, e)
	k := newTenant(t, e)
	if err := k.set("k", rounds(20, 6)<<20, 10_000); err != nil {
		t.Fatal(err)
	}
	d.left(0)
	d.mu.Lock()
	d.greedy = true
	d.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(k.kept)) {
		k.deletes(func() error { return k.remove(key) })
	}
	k.check()
	eventually(t, func() error {
		if left, want := e.space.ballast.held.Load(), e.space.ballast.want; left < want/2 {
			return fmt.Errorf("%d bytes of %d are left for more", left, want)
		}
		return nil
	})
}

// Many small values are deleted at once, and what is left of them is not purged yet: at first
// that takes more room than the store has kept.
func TestManyDeletesOnAFullDisk(t *testing.T) {
	if testing.Short() {
		t.Skip("it waits for compactions")
	}
	d := newSmallDisk(vfs.NewMem(), 32<<20)
	e := mustOpen(t, on(d))
	defer mustClose(t, e)
	k := newTenant(t, e)
	var keys []string
	for i := range rounds(80_000, 10_000) {
		keys = append(keys, fmt.Sprint("k", i))
	}
	var seed [32]byte
	random := rand.NewChaCha8(seed)
	if err := k.write(keys, func(b unkai.Ballot) store.Record {
		value := make([]byte, 100)
		_, _ = random.Read(value)
		return benchRecord(b, value)
	}); err != nil {
		t.Fatal(err)
	}
	for part := range slices.Chunk(keys, 1000) {
		d.left(0)
		k.deletes(func() error {
			return k.write(part, func(b unkai.Ballot) store.Record {
				return store.Record{Ballot: b, Promise: b, Tombstone: true}
			})
		})
	}
	k.check()
}

// A tail needs room as a value does: it has those of siblings. What does not grow works, and
// so do deletes.
func TestTailsOnAFullDisk(t *testing.T) {
	e := mustOpen(t, small(vfs.NewMem()))
	defer mustClose(t, e)
	k := newTenant(t, e)
	write := func(value, tail int) error {
		return k.write([]string{"k"}, func(b unkai.Ballot) store.Record {
			r := benchRecord(b, noise(value))
			r.CausalMeta = noise(tail)
			return r
		})
	}
	if err := write(10, 100); err != nil {
		t.Fatal(err)
	}
	e.space.full.Store(true) // of this file system nobody knows how full it is
	if err := write(10, 101); !errors.Is(err, store.ErrFull) {
		t.Errorf("a longer tail: %v", err)
	}
	if err := write(11, 99); err != nil {
		t.Errorf("a longer value with a shorter tail: %v", err)
	}
	if err := k.write([]string{"k"}, func(b unkai.Ballot) store.Record {
		return store.Record{Ballot: b, Promise: b, Tombstone: true, CausalMeta: noise(200)}
	}); err != nil {
		t.Errorf("a delete: %v", err)
	}
	k.check()
}

// What was deleted lies in tables that compactions leave alone, until they are rewritten.
func TestRewrite(t *testing.T) {
	e := mustOpen(t, on(newSmallDisk(vfs.NewMem(), 64<<20)))
	defer mustClose(t, e)
	k := newTenant(t, e)
	if err := k.set("k", 8<<20, 10_000); err != nil {
		t.Fatal(err)
	}
	if err := e.db.Compact(t.Context(), []byte{0}, []byte{0xff}, false); err != nil {
		t.Fatal(err)
	}
	if err := k.write(slices.Collect(maps.Keys(k.kept)), func(b unkai.Ballot) store.Record {
		return store.Record{Ballot: b, Promise: b, Tombstone: true}
	}); err != nil {
		t.Fatal(err)
	}
	e.requestPass()
	for e.passes > 0 || e.rewriting.Load() {
		e.rewrite()
		time.Sleep(time.Millisecond)
	}
	if m := e.db.Metrics().Total(); m.TablesSize > 1<<20 {
		t.Errorf("tables of %d bytes hold what was deleted", m.TablesSize)
	}
	k.check()
}

func eventually(t *testing.T, f func() error) {
	t.Helper()
	var err error
	for until := time.Now().Add(5 * time.Minute); time.Now().Before(until); time.Sleep(time.Millisecond) {
		if err = f(); err == nil {
			return
		}
	}
	t.Fatal(err)
}

// A flush that found no room before a store was closed is tried once more.
func TestWhatAClosingNeeds(t *testing.T) {
	e := mustOpen(t, small(vfs.NewMem()))
	l := e.listener()
	l.FlushBegin(pebble.FlushInfo{})
	e.guard.waits.Store(false) // as when it is closed
	l.FlushEnd(pebble.FlushInfo{Err: syscall.ENOSPC})
	if e.broken.Load() {
		t.Error("what had begun before found no room, and the store is broken")
	}
	l.FlushBegin(pebble.FlushInfo{})
	l.FlushEnd(pebble.FlushInfo{Err: syscall.ENOSPC})
	if !e.broken.Load() {
		t.Error("it waits for room for ever")
	}
	if err := e.Close(); !errors.Is(err, store.ErrFailed) {
		t.Error(err)
	}
}

// While a store is opened a flush has to find room, or it never is; a compaction comes another
// time.
func TestWhatAnOpeningNeeds(t *testing.T) {
	e := mustOpen(t, small(vfs.NewMem()))
	e.guard.waits.Store(false) // as before it is open
	e.backgroundError(syscall.ENOSPC)
	if e.broken.Load() {
		t.Error("a compaction found no room, and the store is broken")
	}
	e.flushed(pebble.FlushInfo{Err: syscall.ENOSPC})
	if !e.broken.Load() {
		t.Error("a flush found no room, and the store waits for it")
	}
	if err := e.Close(); !errors.Is(err, store.ErrFailed) {
		t.Error(err)
	}
}
