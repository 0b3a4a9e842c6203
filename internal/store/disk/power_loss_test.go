package disk

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/pebblefmt"
	"unkai/internal/store/disk/salvage"
	"unkai/internal/test/testenv"
)

const (
	pageSize          = 4096
	powerLossMemTable = 256 << 10
)

// powerLossSizes gives each key a value size: inline, in a blob file, over half a memtable, which makes
// Pebble close the WAL before it syncs the batch, and over a whole memtable.
var powerLossSizes = map[string]int{
	"a": 10, "b": 100, "c": 300, "d": 2000, "e": 6000, "f": 40 << 10,
	"half": powerLossMemTable * 5 / 8, "whole": powerLossMemTable * 9 / 8,
}

func powerLossValue(key string, counter uint64) []byte {
	var seed [32]byte
	copy(seed[:], fmt.Sprint(key, counter))
	value := make([]byte, powerLossSizes[key])
	_, _ = rand.NewChaCha8(seed).Read(value) // It never fails
	return value
}

// outage is what a power failure has left. Each key's counter must lie between acked and written.
type outage struct {
	files          *vfs.MemFS
	during         string // The file that was being synced
	acked, written map[string]uint64
}

// outageRecorder simulates power failures at the fsyncs of a running store, when most data is unsynced.
// Each keeps another subset of the unsynced pages and directory entries.
type outageRecorder struct {
	files *vfs.MemFS

	mu             sync.Mutex
	rng            *rand.Rand
	acked, written map[string]uint64
	seen           map[string]int      // Fsyncs, by kind of file
	sample         map[string][]outage // A uniform sample of them
}

const outagesPerKind = 3

func classifySyncedFile(path string) string {
	if strings.Contains(path, "MANIFEST") {
		return "manifest"
	}
	if ext := filepath.Ext(path); slices.Contains([]string{".log", ".sst", ".blob"}, ext) {
		return ext
	}
	return "other"
}

func (r *outageRecorder) onFileOperation(op errorfs.Op) error {
	if op.Kind != errorfs.OpFileSync && op.Kind != errorfs.OpFileSyncData {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	kind := classifySyncedFile(op.Path)
	r.seen[kind]++
	slot := r.rng.IntN(r.seen[kind])
	if len(r.sample[kind]) < outagesPerKind {
		slot = len(r.sample[kind])
		r.sample[kind] = append(r.sample[kind], outage{})
	}
	if slot < outagesPerKind {
		percent := []int{0, 10, 50, 90, 97, 99}[r.rng.IntN(6)]
		files := r.files.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: r.rng})
		r.sample[kind][slot] = outage{files, op.Path, maps.Clone(r.acked), maps.Clone(r.written)}
	}
	return nil
}

// writeKey starts a write of a key's next version, and returns a function that waits for it.
func (r *outageRecorder) writeKey(t *testing.T, e *Engine, key string) (await func()) {
	r.mu.Lock()
	r.written[key]++
	counter := r.written[key]
	r.mu.Unlock()
	var old kv.Ballot
	if counter > 1 {
		old = kv.MakeBallot(counter-1, 1)
	}
	ballot, done := kv.MakeBallot(counter, 1), newWaiter()
	b, hash := locateKey(key)
	record := store.Record{Ballot: ballot, Promise: ballot, Item: kv.Item{Value: powerLossValue(key, counter), CAS: 1}}
	e.Write(&store.Write{Bucket: b, Hash: hash, Key: []byte(key), ExpectedBallot: old, ExpectedPromise: old, Record: record, Callback: done})
	return func() {
		check(t, done.wait())
		r.mu.Lock()
		defer r.mu.Unlock()
		if e.cfg.Sync == SyncAlways {
			r.acked[key] = counter
		}
	}
}

// runWorkload writes groups of keys. Flushes rotate the WAL while a group is in flight.
func (r *outageRecorder) runWorkload(t *testing.T, e *Engine, rng *rand.Rand) {
	keys := slices.Sorted(maps.Keys(powerLossSizes))
	for step := range 12 {
		var waits []func()
		for _, i := range rng.Perm(len(keys))[:1+rng.IntN(3)] {
			waits = append(waits, r.writeKey(t, e, keys[i]))
		}
		if rng.IntN(4) == 0 {
			check(t, e.db.Flush())
		}
		for _, await := range waits {
			await()
		}
		if step == 8 {
			check(t, e.db.Compact(context.Background(), []byte{0}, []byte{0xff}, false))
		}
	}
}

// openAfterOutage checks that the store opens unaided, with every acknowledged write. It returns the
// counters of the keys.
func openAfterOutage(t *testing.T, cfg Config, o *outage) (*Engine, map[string]uint64) {
	t.Helper()
	if cfg.DropUnreadable { // A node checks its hint store first, and reports damage as a loss
		if reason, err := salvage.FindDamage(cfg.Files()); reason != "" || err != nil {
			t.Fatalf("after a power failure during the fsync of %s: damage %q, %v", o.during, reason, err)
		}
	}
	e, err := Open(cfg)
	if err != nil {
		t.Fatalf("after a power failure during the fsync of %s: %v", o.during, err)
	}
	found := map[string]uint64{}
	for key := range powerLossSizes {
		b, hash := locateKey(key)
		r, _, err := e.Get(b, hash, []byte(key), nil, store.NoAccess)
		counter := r.Record.Ballot.Counter()
		if err != nil || counter < o.acked[key] || counter > o.written[key] || counter > 0 && !bytes.Equal(r.Record.Item.Value, powerLossValue(key, counter)) {
			t.Errorf("after a power failure during the fsync of %s, %s has version %d (%v), want %d to %d", o.during, key, counter, err, o.acked[key], o.written[key])
		}
		found[key] = counter
	}
	checkCounts(t, e)
	return e, found
}

// The store opens after any series of power failures, including those during its recovery and shutdown.
func TestPowerLossOfAnyUnsyncedPages(t *testing.T) {
	testenv.SkipIfShort(t)
	for name, configure := range map[string]func(*Config){
		"store":      func(*Config) {},
		"lazy sync":  func(cfg *Config) { cfg.Sync = SyncOff },
		"hint store": func(cfg *Config) { cfg.DropUnreadable = true },
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range seedCount(100, 3) {
				t.Run(fmt.Sprint(seed), func(t *testing.T) { testPowerLosses(t, uint64(seed), configure) })
			}
		})
	}
}

func testPowerLosses(t *testing.T, seed uint64, configure func(*Config)) {
	rng := rand.New(rand.NewPCG(seed, 8))
	last := outage{files: fileSet{}.mount(t), acked: map[string]uint64{}, written: map[string]uint64{}}
	newConfig := func(files vfs.FS, boot int) Config {
		cfg := nodeConfig(files, 0)
		cfg.MemTableBytes, cfg.testBootID = powerLossMemTable, fmt.Append(nil, "boot ", boot)
		configure(&cfg)
		return cfg
	}
	for boot := range 3 {
		r := &outageRecorder{
			files:   last.files,
			rng:     rand.New(rand.NewPCG(seed, uint64(boot))),
			acked:   last.acked,
			written: last.written,
			seen:    map[string]int{},
			sample:  map[string][]outage{},
		}
		e, found := openAfterOutage(t, newConfig(errorfs.Wrap(last.files, errorfs.InjectorFunc(r.onFileOperation)), boot), &last)
		r.mu.Lock()
		r.acked, r.written = found, maps.Clone(found)
		r.mu.Unlock()
		r.runWorkload(t, e, rng)
		mustClose(t, e)
		var outages []outage
		for _, kind := range slices.Sorted(maps.Keys(r.sample)) {
			outages = append(outages, r.sample[kind]...)
		}
		for _, o := range outages {
			e, _ := openAfterOutage(t, newConfig(o.files.CrashClone(vfs.CrashCloneCfg{}), boot+1), &o)
			mustClose(t, e)
		}
		last = outages[rng.IntN(len(outages))]
	}
}

// writeLargeBatch returns the files before and after the commit of a batch that closes its WAL.
func writeLargeBatch(t *testing.T) (beforeSync, acknowledged fileSet, wal string) {
	mem, gate := fileSet{}.mount(t), make(chan struct{})
	var once sync.Once
	cfg := nodeConfig(errorfs.Wrap(&blockTablesFS{mem, gate}, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpCreate && strings.HasSuffix(op.Path, ".log") && wal != "" {
			once.Do(func() { beforeSync = readFileSet(t, mem) }) // The synced file does not have the batch yet
		}
		return nil
	})), 0)
	cfg.MemTableBytes = powerLossMemTable
	e := mustOpen(t, cfg)
	wal = "data/store/" + pebblefmt.WALName(e.db.guard.WALs.Newest.Load())
	r := &outageRecorder{acked: map[string]uint64{}, written: map[string]uint64{}}
	r.writeKey(t, e, "a")()
	r.writeKey(t, e, "half")()
	acknowledged = beforeSync.replaceMatching("data/synced", readFileSet(t, mem))
	close(gate)
	mustClose(t, e)
	return beforeSync, acknowledged, wal
}

// One fsync covers a large batch and the WAL's trailer, so the trailer does not show that the batch was synced.
func TestLostPageBeforeTheTrailer(t *testing.T) {
	beforeSync, acknowledged, wal := writeLargeBatch(t)
	log := pebblefmt.Log{Data: beforeSync[wal]}
	number, _ := pebblefmt.ParseWALName(filepath.Base(wal))
	log.Number = uint32(number)
	end := log.FindEnd()
	if !end.Closed {
		t.Fatalf("the WAL has no trailer: %+v", end)
	}
	for page := 1; page < end.Intact/pageSize; page += int(faultStride(7)) {
		data := bytes.Clone(log.Data)
		clear(data[page*pageSize:][:pageSize])
		o := &outage{during: wal, acked: map[string]uint64{"a": 1}, written: map[string]uint64{"a": 1}}
		e, _ := openAfterOutage(t, nodeConfig(beforeSync.replaceMatching(wal, fileSet{wal: data}).mount(t), 0), o)
		mustClose(t, e)

		_, err := Open(nodeConfig(acknowledged.replaceMatching(wal, fileSet{wal: data}).mount(t), 0))
		if _, isDamage := errors.AsType[*salvage.DamageError](err); !isDamage {
			t.Fatalf("page %d of an acknowledged batch is lost, and Open returned %v", page, err)
		}
	}
}
