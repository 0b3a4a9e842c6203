package disk

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
	"unkai/internal/store/disk/salvage"
	"unkai/internal/test/testenv"
)

// killedStore is a copy of the files of a store whose process was killed.
type killedStore struct {
	t      *testing.T
	cfg    Config
	logged bytes.Buffer
}

const killedRecords = 40

// killStore stops a store without another write to its files.
func killStore(t *testing.T, e *Engine) *killedStore {
	t.Helper()
	e.health.fail(errors.New("killed"))
	if err := e.Close(); !errors.Is(err, store.ErrFailed) {
		t.Fatal(err)
	}
	return copyStore(t, e.cfg)
}

func copyStore(t *testing.T, from Config) *killedStore {
	t.Helper()
	k := &killedStore{t: t, cfg: from}
	k.cfg.Dir = filepath.Join(fastTempDir(t), "store")
	k.cfg.Log = slog.New(slog.NewTextHandler(&k.logged, &slog.HandlerOptions{Level: slog.LevelWarn}))
	if err := os.CopyFS(k.cfg.Dir, os.DirFS(from.Dir)); err != nil {
		t.Fatal(err)
	}
	return k
}

// writeAndKill writes killedRecords records, each as one WAL record, and kills the store.
func writeAndKill(t *testing.T, policy SyncPolicy, firstWAL bool) *killedStore {
	t.Helper()
	cfg := testConfig(nil)
	cfg.Dir, cfg.Sync = fastTempDir(t), policy
	if !firstWAL {
		mustClose(t, mustOpen(t, cfg))
	}
	e := mustOpen(t, cfg)
	writeEach(t, e, killedRecords, 1000)
	return killStore(t, e)
}

func (k *killedStore) globFiles(pattern string) []string {
	k.t.Helper()
	names, err := filepath.Glob(filepath.Join(k.cfg.Dir, pattern))
	if err != nil {
		k.t.Fatal(err)
	}
	return names
}

// editFile changes the newest file that matches the pattern, and returns its name and content.
func (k *killedStore) editFile(pattern string, change func([]byte) []byte) (name string, data []byte) {
	k.t.Helper()
	path := slices.Max(k.globFiles(pattern))
	data, err := os.ReadFile(path)
	if err == nil {
		data = change(data)
		err = os.WriteFile(path, data, 0o600)
	}
	if err != nil {
		k.t.Fatal(err)
	}
	return filepath.Base(path), data
}

// recordOffsets returns where the records of an intact file begin.
func recordOffsets(data []byte) (offsets []int) {
	for at := 0; at+7 <= len(data) && data[at+6] != 0; {
		kind := int(data[at+6]) - 1
		header := []int{7, 11, 19}[kind/4]
		if kind%4 < 2 {
			offsets = append(offsets, at)
		}
		at += header + int(data[at+4]) + int(data[at+5])<<8
		if left := -at & (32<<10 - 1); left < header {
			at += left
		}
	}
	return offsets
}

// flipBit flips a bit in a record, counted from the end if negative.
func flipBit(record, offset int) func([]byte) []byte {
	return func(data []byte) []byte {
		offsets := recordOffsets(data)
		data[offsets[(record+len(offsets))%len(offsets)]+offset] ^= 1
		return data
	}
}

func (k *killedStore) mustFailToOpen(name string) {
	k.t.Helper()
	for range 2 { // A failed Open leaves the corrupt file in place
		e, err := Open(k.cfg)
		if err == nil {
			defer mustClose(k.t, e)
			k.t.Fatalf("the store opened with %d items", e.Stats().Items)
		}
		if !strings.Contains(err.Error(), name+" is corrupt at offset") {
			k.t.Fatal(err)
		}
	}
}

// mustWarn checks that the store opens, logs the loss and keeps the file.
func (k *killedStore) mustWarn(name string, data []byte) (items int64) {
	k.t.Helper()
	e := mustOpen(k.t, k.cfg)
	items = e.Stats().Items
	mustClose(k.t, e)
	if log := k.logged.String(); !strings.Contains(log, name) || !strings.Contains(log, "dropped_bytes=") {
		k.t.Errorf("%d items are left, and the log is %q", items, log)
	}
	if kept, err := os.ReadFile(filepath.Join(k.cfg.Dir, name+".cut")); err != nil || !bytes.Equal(kept, data) {
		k.t.Errorf("the file was not kept: %v", err)
	}
	return items
}

func skipWithoutBootID(t *testing.T) {
	if _, err := os.Stat("/proc/sys/kernel/random/boot_id"); err != nil {
		t.Skip("this system cannot tell a killed process from a power failure")
	}
}

func TestCorruptWALIsRejected(t *testing.T) {
	testenv.SkipIfShort(t)
	skipWithoutBootID(t)
	for _, policy := range []SyncPolicy{SyncAlways, SyncInterval, SyncOff} {
		for _, first := range []bool{true, false} {
			t.Run(fmt.Sprint(policy, "/first=", first), func(t *testing.T) {
				intact := writeAndKill(t, policy, first)
				// The checksum, the length, the type, the log number and the payload, of an early
				// record and of one in the last block.
				for _, offset := range []int{0, 4, 6, 7, 500} {
					for _, record := range []int{10, -2} {
						k := copyStore(t, intact.cfg)
						name, _ := k.editFile("*.log", flipBit(record, offset))
						k.mustFailToOpen(name)
					}
				}
				name, _ := intact.editFile("*.log", func(data []byte) []byte {
					clear(data[4096:8192])
					return data
				})
				intact.mustFailToOpen(name)
			})
		}
	}
}

func TestCorruptLastRecordIsReported(t *testing.T) {
	for _, policy := range []SyncPolicy{SyncAlways, SyncInterval} {
		intact := writeAndKill(t, policy, false)
		for _, change := range []func([]byte) []byte{
			flipBit(-1, 0), flipBit(-1, 6), flipBit(-1, 7), flipBit(-1, 500),
			func(data []byte) []byte { return data[:slices.Max(recordOffsets(data))+100] },
		} {
			k := copyStore(t, intact.cfg)
			if items := k.mustWarn(k.editFile("*.log", change)); items != killedRecords-1 {
				t.Errorf("%d items are left", items)
			}
		}
	}
}

func TestCorruptLastRecordOfClosedWALIsRejected(t *testing.T) {
	k := writeAndKill(t, SyncInterval, false)
	e := mustOpen(t, k.cfg)
	if err := e.SetGeneration(7); err != nil {
		t.Fatal(err)
	}
	mustClose(t, e)
	name, _ := k.editFile("*.log", flipBit(0, 25))
	k.mustFailToOpen(name)
}

// After a reboot a gap may be a page that was never synced.
func TestGapAfterPowerFailureIsReported(t *testing.T) {
	k := writeAndKill(t, SyncInterval, false)
	k.editFile(layout.UnsyncedFile, func([]byte) []byte { return []byte("another boot") })
	if items := k.mustWarn(k.editFile("*.log", flipBit(10, 500))); items != 10 {
		t.Errorf("%d items are left", items)
	}
}

func TestIntactWALIsNotReported(t *testing.T) {
	for _, policy := range []SyncPolicy{SyncAlways, SyncInterval} {
		cfg := testConfig(nil)
		cfg.Dir, cfg.Sync = fastTempDir(t), policy
		e := mustOpen(t, cfg)
		client := newTestClient(t, e)
		for round := range 4 { // later rounds overwrite a part of a recycled WAL
			if err := e.db.Flush(); err != nil {
				t.Fatal(err)
			}
			if err := client.setValues("k", 200_000>>round, 1000); err != nil {
				t.Fatal(err)
			}
		}
		k := killStore(t, e)
		client.e = mustOpen(t, k.cfg)
		client.checkAll()
		mustClose(t, client.e)
		if k.logged.Len() > 0 || len(k.globFiles("*.cut")) > 0 {
			t.Errorf("%v: kept %v, logged %q", policy, k.globFiles("*.cut"), &k.logged)
		}
	}
}

func TestTruncatedOlderWALIsRejected(t *testing.T) {
	fs := &blockTablesFS{vfs.Default, make(chan struct{})}
	cfg := testConfig(fs)
	cfg.Dir = fastTempDir(t)
	e := mustOpen(t, cfg)
	writeEach(t, e, killedRecords, 1000)
	if _, err := e.db.AsyncFlush(); err != nil {
		t.Fatal(err)
	}
	e.health.fail(errors.New("killed before the flush"))
	close(fs.release)
	k := killStore(t, e)
	name, _ := k.editFile(filepath.Base(slices.Min(k.globFiles("*.log"))), func(data []byte) []byte { return data[:recordOffsets(data)[10]] })
	k.mustFailToOpen(name)
}

func TestCorruptManifestIsRejected(t *testing.T) {
	cfg := testConfig(nil)
	cfg.Dir = fastTempDir(t)
	e := mustOpen(t, cfg)
	for i := range 3 {
		if err := newTestClient(t, e).setValues(fmt.Sprint("k", i), 10_000, 1000); err != nil {
			t.Fatal(err)
		}
		if err := e.db.Flush(); err != nil {
			t.Fatal(err)
		}
	}
	mustClose(t, e)
	k := copyStore(t, cfg)
	name, _ := k.editFile("MANIFEST-*", flipBit(-2, 10))
	k.mustFailToOpen(name)
}

func TestKeptFilesAreLimited(t *testing.T) {
	k := writeAndKill(t, SyncAlways, true)
	for range 5 {
		k.editFile("*.log", flipBit(-1, 25))
		e := mustOpen(t, k.cfg)
		if err := e.SetGeneration(1); err != nil {
			t.Fatal(err)
		}
		k = killStore(t, e)
	}
	if kept := k.globFiles("*.cut"); len(kept) != 3 {
		t.Errorf("kept %v", kept)
	}
}

// File numbers give the age of both WALs and manifests.
func TestOldestKeptFilesAreRemoved(t *testing.T) {
	files := fileSet{}
	for _, name := range []string{"000001.log", "MANIFEST-000002", "000003.log", "MANIFEST-000004", "000005.log"} {
		files["data/"+name+salvage.CutSuffix] = nil
	}
	dir := layout.Directory{FS: files.mount(t), Path: "data"}
	check(t, salvage.PruneCutFiles(dir, dir.Join("000006.log.cut")))
	if got, err := dir.List(); !slices.Equal(got, []string{"000005.log.cut", "MANIFEST-000004.cut"}) {
		t.Errorf("got %v, %v", got, err)
	}
}
