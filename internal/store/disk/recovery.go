package disk

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store/disk/pebblefmt"
	"unkai/internal/store/disk/pebblefs"
)

// This file handles what a crash or power failure leaves in Pebble's logs, before Pebble replays them.

const (
	// unsyncedFile exists while the WAL is written without syncs. It holds the boot ID, which
	// tells a killed process from a power failure. Releases up to 0.2.0 leave it empty.
	unsyncedFile = "UNSYNCED"
	// cutSuffix marks the original of a file whose unreadable tail was dropped.
	cutSuffix   = ".cut"
	maxCutFiles = 3 // Limits their disk space; the oldest is removed first
)

// readBootID returns the ID of this boot of the operating system, or nil if it is unknown.
func (c *Config) readBootID() []byte {
	if c.FS != nil {
		return c.testBootID
	}
	id, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return nil
	}
	return id
}

// markUnsynced records that fsyncs of the WAL are skipped during this boot. Without a boot ID, the
// marker counts as a power failure.
func markUnsynced(dir directory, bootID []byte) error {
	if err := errors.Join(dir.writeFile(unsyncedFile, bootID), dir.sync()); err != nil {
		return fmt.Errorf("marking the WAL as unsynced: %w", err)
	}
	return nil
}

// tornTail is the unreadable end of a WAL or a manifest.
type tornTail struct {
	name string
	end  pebblefmt.LogEnd
}

// dropTail truncates a file to its intact part. It logs the loss and keeps the original file.
//
// It first removes the checkpoint, whose Merkle trees may include records that are lost with the tail
// (checkpoint.go). The steps that need disk space go through g, which can release reserved space on a full disk.
func dropTail(g *pebblefs.Guard, t tornTail, log *slog.Logger) error {
	dir, guarded := directory{g.FS, g.Dir}, directory{g, g.Dir}
	path := dir.join(t.name)
	cutPath := dir.join(t.name + cutSuffix)
	temp := t.name + ".dbtmp" // Pebble's suffix for temporary files, which isLeftoverFile recognizes
	data, err := dir.readFile(t.name)
	if err := errors.Join(err, dir.remove(checkpointFile), pruneCutFiles(dir, cutPath)); err != nil {
		return err
	}
	log.Warn("dropping the unreadable tail of a log file", "file", path, "offset", t.end.Intact,
		"dropped_bytes", t.end.Dropped, "kept", cutPath,
		"hint", "this is expected after a crash or power failure; otherwise check the disk")
	err = guarded.writeFile(temp, data[:t.end.Intact])
	if err == nil {
		err = g.RetryOnFullDisk(cutPath, func() error { return vfs.LinkOrCopy(dir.fs, path, cutPath) })
	}
	if err == nil {
		err = g.Rename(dir.join(temp), path)
	}
	if err != nil {
		return fmt.Errorf("truncating %s: %w", path, err)
	}
	return dir.sync()
}

// pruneCutFiles removes the oldest files with cutSuffix, so that the file next fits within maxCutFiles.
func pruneCutFiles(dir directory, next string) error {
	names, err := dir.list()
	if err != nil {
		return err
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, cutSuffix) })
	slices.SortFunc(names, func(a, b string) int { // newest first
		return strings.Compare(strings.TrimPrefix(b, "MANIFEST-"), strings.TrimPrefix(a, "MANIFEST-"))
	})
	for i, name := range names {
		if path := dir.join(name); i >= maxCutFiles-1 || path == next {
			if err := dir.fs.Remove(path); err != nil {
				return err
			}
		}
	}
	return nil
}
