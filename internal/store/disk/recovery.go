package disk

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// unsyncedFile exists while the WAL is written without syncs. It holds the boot ID, which
	// tells a killed process from a power failure. Earlier releases leave it empty.
	unsyncedFile = "UNSYNCED"
	// cutSuffix marks the original of a file whose unreadable tail was dropped.
	cutSuffix   = ".cut"
	maxCutFiles = 3
)

// readBootID returns the ID of this boot of the operating system, or nil if it is unknown.
func readBootID() []byte {
	id, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return nil
	}
	return id
}

// prepareWAL checks the manifest and the newest WAL before Pebble reads them, and marks the WAL as
// unsynced if the sync policy is weak.
func (e *Engine) prepareWAL() error {
	if err := e.checkManifest(); err != nil {
		return err
	}
	if err := e.checkNewestWAL(); err != nil {
		return err
	}
	if e.cfg.Sync == SyncAlways {
		return nil
	}
	if err := e.writeFile(e.fs.PathJoin(e.cfg.Dir, unsyncedFile), e.bootID); err != nil {
		return fmt.Errorf("marking the WAL as unsynced: %w", err)
	}
	return e.syncDir()
}

// removeUnsyncedMarker records that the WAL is complete and that no fsync of it is skipped.
func (e *Engine) removeUnsyncedMarker() error {
	marker := e.fs.PathJoin(e.cfg.Dir, unsyncedFile)
	if _, err := e.fs.Stat(marker); err != nil {
		return nil // There is no marker
	}
	if err := e.fs.Remove(marker); err != nil {
		return fmt.Errorf("removing the UNSYNCED marker: %w", err)
	}
	return e.syncDir()
}

func (e *Engine) syncDir() error {
	d, err := e.fs.OpenDir(e.cfg.Dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// mayHaveGaps reports whether a power failure may have lost unsynced pages in the middle of the WAL.
func (e *Engine) mayHaveGaps() (bool, error) {
	boot, err := e.readFile(e.fs.PathJoin(e.cfg.Dir, unsyncedFile))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return len(boot) == 0 || !bytes.Equal(boot, e.bootID), err
}

func (e *Engine) checkManifest() error {
	desc, err := pebble.Peek(e.cfg.Dir, e.fs)
	if err != nil || !desc.Exists {
		return err
	}
	path := desc.ManifestFilename
	data, err := e.readFile(path)
	if err != nil {
		return err
	}
	end := recordFile{data: data}.findEnd()
	if end.continued {
		return e.corruptFileError(path, end)
	}
	return e.dropTail(path, data, end)
}

func (e *Engine) checkNewestWAL() error {
	names, err := e.fs.List(e.cfg.Dir)
	if err != nil {
		return err
	}
	var path string
	var newest uint64
	for _, name := range names {
		if number, ok := walNumber(name); ok && number > newest {
			path, newest = e.fs.PathJoin(e.cfg.Dir, name), number
		}
	}
	if path == "" {
		return nil
	}
	e.guard.checkWAL = func(path string, number uint64) error {
		if number >= newest {
			return nil
		}
		return e.checkOlderWAL(path, number)
	}
	data, err := e.readFile(path)
	if err != nil {
		return err
	}
	gaps, err := e.mayHaveGaps()
	if err != nil {
		return err
	}
	end := recordFile{data, uint32(newest)}.findEnd()
	if end.continued && !gaps {
		return fmt.Errorf("%w; to start without the writes after that offset, truncate the file to %d bytes", e.corruptFileError(path, end), end.intact)
	}
	return e.dropTail(path, data, end)
}

// checkOlderWAL checks a WAL that Pebble is about to replay. It was closed and synced before the
// next one was created, unless it has no records.
func (e *Engine) checkOlderWAL(path string, number uint64) error {
	data, err := e.readFile(path)
	if err != nil {
		return err
	}
	if end := (recordFile{data, uint32(number)}).findEnd(); !end.closed && end.intact+end.dropped > 0 {
		return e.corruptFileError(path, end)
	}
	return nil
}

func walNumber(name string) (uint64, bool) {
	base, ok := strings.CutSuffix(name, ".log")
	number, err := strconv.ParseUint(base, 10, 64)
	return number, ok && err == nil
}

func (e *Engine) corruptFileError(path string, end fileEnd) error {
	return fmt.Errorf("%s is corrupt at offset %d, and acknowledged writes would be lost; "+
		"check the disk, then move %s away so that the node copies its data from other replicas, or restore a backup", path, end.intact, e.cfg.Dir)
}

// dropTail removes an unreadable tail, which is either a torn write or corruption. It logs the
// loss and keeps the original file.
func (e *Engine) dropTail(path string, data []byte, end fileEnd) error {
	if end.dropped == 0 {
		return nil
	}
	keptPath, tempPath := path+cutSuffix, path+".dbtmp"
	if err := errors.Join(e.removeCheckpoint(), e.pruneCutFiles(keptPath)); err != nil {
		return err
	}
	e.log.Warn("dropping the unreadable tail of a log file", "file", path, "offset", end.intact, "dropped_bytes", end.dropped, "kept", keptPath,
		"hint", "this is expected after a crash or power failure; otherwise check the disk, because acknowledged writes may be lost")
	err := e.writeFile(tempPath, data[:end.intact])
	if err == nil {
		err = e.guard.retryOnFullDisk(keptPath, func() error { return vfs.LinkOrCopy(e.fs, path, keptPath) })
	}
	if err == nil {
		err = e.guard.Rename(tempPath, path)
	}
	if err != nil {
		return fmt.Errorf("truncating %s: %w", path, err)
	}
	return e.syncDir()
}

// pruneCutFiles makes room for one more kept file by removing the oldest.
func (e *Engine) pruneCutFiles(next string) error {
	names, err := e.fs.List(e.cfg.Dir)
	if err != nil {
		return err
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, cutSuffix) })
	slices.SortFunc(names, func(a, b string) int { // newest first
		return strings.Compare(strings.TrimPrefix(b, "MANIFEST-"), strings.TrimPrefix(a, "MANIFEST-"))
	})
	for i, name := range names {
		if path := e.fs.PathJoin(e.cfg.Dir, name); i >= maxCutFiles-1 || path == next {
			if err := e.fs.Remove(path); err != nil {
				return err
			}
		}
	}
	return nil
}

func (e *Engine) readFile(path string) ([]byte, error) {
	f, err := e.fs.Open(path, vfs.SequentialReadsOption)
	if err != nil {
		return nil, err
	}
	data, err := io.ReadAll(f)
	return data, errors.Join(err, f.Close())
}

// writeFile writes and syncs a file. It uses the ballast if the disk is full.
func (e *Engine) writeFile(path string, data []byte) error {
	f, err := e.guard.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = f.Write(bytes.Clone(data)) // a vfs.File may modify its argument
	return errors.Join(err, f.Sync(), f.Close())
}
