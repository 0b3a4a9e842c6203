package salvage

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store/disk/layout"
	"unkai/internal/store/disk/pebblefmt"
	"unkai/internal/store/disk/pebblefs"
)

// This file handles what a crash or power failure leaves in Pebble's logs, before Pebble replays them.

const (
	// CutSuffix marks the original of a file whose unreadable tail was dropped.
	CutSuffix   = ".cut"
	maxCutFiles = 3 // Limits their disk space; the oldest is removed first
)

// TornTail is the unreadable end of a WAL or a manifest.
type TornTail struct {
	name string
	end  pebblefmt.LogEnd
}

// DropTail truncates a file to its intact part. It logs the loss and keeps the original file.
//
// It first removes the checkpoint, whose Merkle trees may include records that are lost with the tail.
// The steps that need disk space go through g, which can release reserved space on a full disk.
func DropTail(g *pebblefs.Guard, t TornTail, log *slog.Logger) error {
	dir, guarded := layout.Directory{FS: g.FS, Path: g.Dir}, layout.Directory{FS: g, Path: g.Dir}
	path := dir.Join(t.name)
	cutPath := dir.Join(t.name + CutSuffix)
	temp := t.name + ".dbtmp" // Pebble's suffix for temporary files, which isLeftoverFile recognizes
	data, err := dir.ReadFile(t.name)
	if err := errors.Join(err, dir.Remove(layout.CheckpointFile), PruneCutFiles(dir, cutPath)); err != nil {
		return err
	}
	log.Warn("dropping the unreadable tail of a log file", "file", path, "offset", t.end.Intact,
		"dropped_bytes", t.end.Dropped, "kept", cutPath,
		"hint", "this is expected after a crash or power failure; otherwise check the disk")
	err = guarded.WriteFile(temp, data[:t.end.Intact])
	if err == nil {
		err = g.RetryOnFullDisk(cutPath, func() error { return vfs.LinkOrCopy(dir.FS, path, cutPath) })
	}
	if err == nil {
		err = g.Rename(dir.Join(temp), path)
	}
	if err != nil {
		return fmt.Errorf("truncating %s: %w", path, err)
	}
	return dir.Sync()
}

// PruneCutFiles removes the oldest files with CutSuffix, so that the file next fits within maxCutFiles.
func PruneCutFiles(dir layout.Directory, next string) error {
	names, err := dir.List()
	if err != nil {
		return err
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, CutSuffix) })
	slices.SortFunc(names, func(a, b string) int { // newest first
		return strings.Compare(strings.TrimPrefix(b, "MANIFEST-"), strings.TrimPrefix(a, "MANIFEST-"))
	})
	for i, name := range names {
		if path := dir.Join(name); i >= maxCutFiles-1 || path == next {
			if err := dir.FS.Remove(path); err != nil {
				return err
			}
		}
	}
	return nil
}
