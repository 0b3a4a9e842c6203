package bulkcmd

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"unkai/internal/backup"
	"unkai/internal/base/atomicfile"
	"unkai/internal/cli/command"
	"unkai/internal/tools/migrate/records"
)

// replaceFileOnSuccess replaces a file by the output of write. After an error or a large drop in keys, any
// output stays in a new file next to it.
func replaceFileOnSuccess(path string, allowShrink bool, write func(io.Writer) error) error {
	info, err := os.Lstat(path)
	exists := err == nil
	if exists && !info.Mode().IsRegular() {
		return command.UsageErrorf("output: %s is not a regular file", path)
	}
	dir := filepath.Dir(path)
	f, err := os.CreateTemp(dir, filepath.Base(path)+".partial-*")
	if err != nil {
		return err
	}
	writeErr := write(backup.NewSyncingWriter(f))
	err = errors.Join(f.Sync(), f.Close())
	if writeErr == nil && err == nil && exists && !allowShrink {
		err = checkExportDrop(path, f.Name())
	}
	// An offline export that may lack the latest writes can create the file, but must not replace an earlier export.
	isUsable := writeErr == nil || (!exists && errors.Is(writeErr, errMaybeStale))
	if isUsable && err == nil {
		return errors.Join(writeErr, os.Rename(f.Name(), path), atomicfile.SyncDir(dir))
	}
	err = errors.Join(writeErr, err)
	if info, statErr := os.Stat(f.Name()); statErr == nil && info.Size() == 0 {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return fmt.Errorf("%w\n%s was not changed; the new output is in %s", err, path, f.Name())
}

// checkExportDrop keeps a scheduled export from replacing the last good one after a mistaken delete.
func checkExportDrop(oldPath, newPath string) error {
	before, err := countExportedKeys(oldPath)
	if err != nil {
		return err
	}
	after, err := countExportedKeys(newPath)
	if err != nil {
		return err
	}
	if 2*after < before {
		return fmt.Errorf("most keys have gone: there were %d, and there are %d now\n"+
			"if that is intended, pass --allow-shrink to replace %s", before, after, oldPath)
	}
	return nil
}

func countExportedKeys(path string) (int64, error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer func() { _ = f.Close() }() // only read
	return records.CountKeys(f)
}
