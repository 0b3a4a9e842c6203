package disk

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store/disk/layout"
	"unkai/internal/store/disk/salvage"
)

func TestOpenTwice(t *testing.T) {
	for name, fs := range map[string]FS{"files": nil, "memory": vfs.NewMem()} {
		cfg := testConfig(fs)
		if fs == nil {
			cfg.Dir = t.TempDir()
		}
		e := mustOpen(t, cfg)
		if _, err := Open(cfg); !errors.Is(err, layout.ErrInUse) {
			t.Errorf("%s: opened twice: %v", name, err)
		}
		mustClose(t, e)
		mustClose(t, mustOpen(t, cfg))
	}
}

func TestOpenRejectsDifferentBucketCount(t *testing.T) {
	cfg := testConfig(vfs.NewMem())
	mustClose(t, mustOpen(t, cfg))
	cfg.Buckets *= 2
	_, err := Open(cfg)
	if !errors.Is(err, layout.ErrBucketCountMismatch) || !strings.Contains(err.Error(), "16, but 32 are configured") {
		t.Errorf("got %v", err)
	}
}

func TestOpenNewerFormat(t *testing.T) {
	cfg := testConfig(vfs.NewMem())
	e := mustOpen(t, cfg)
	v := binary.LittleEndian.AppendUint16(nil, layout.FormatVersion+1)
	v = binary.LittleEndian.AppendUint32(v, uint32(cfg.Buckets))
	if err := e.db.Set(layout.FormatKey, layout.AppendChecksum(layout.FormatKey, v), pebble.Sync); err != nil {
		t.Fatal(err)
	}
	mustClose(t, e)
	if _, err := Open(cfg); !errors.Is(err, layout.ErrNewerFormat) {
		t.Errorf("got %v", err)
	}
}

func TestOpenRejectsOtherData(t *testing.T) {
	t.Run("files", func(t *testing.T) {
		cfg := testConfig(nil)
		cfg.Dir = t.TempDir()
		if err := os.WriteFile(filepath.Join(cfg.Dir, "thesis.txt"), []byte("mine"), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := Open(cfg); !errors.Is(err, salvage.ErrNotAStore) {
			t.Errorf("got %v", err)
		}
	})
	t.Run("another Pebble database", func(t *testing.T) {
		cfg := testConfig(vfs.NewMem())
		db, err := pebble.Open(cfg.Dir, &pebble.Options{FS: cfg.FS, Logger: pebbleLogger{&health{log: discardLog}}})
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(db.Set([]byte("a"), []byte("b"), pebble.Sync), db.Close()); err != nil {
			t.Fatal(err)
		}
		if _, err := Open(cfg); !errors.Is(err, salvage.ErrNotAStore) {
			t.Errorf("got %v", err)
		}
	})
}

func TestParseSyncPolicy(t *testing.T) {
	for _, s := range []SyncPolicy{SyncAlways, SyncInterval, SyncOff} {
		if got, err := ParseSyncPolicy(s.String()); got != s || err != nil {
			t.Errorf("%v: %v %v", s, got, err)
		}
	}
	if _, err := ParseSyncPolicy("never"); err == nil {
		t.Error("ParseSyncPolicy accepted an invalid name")
	}
}
