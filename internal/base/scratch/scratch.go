// Package scratch provides the temporary files of commands whose data does not fit into memory.
package scratch

import (
	"errors"
	"fmt"
	"os"
)

// pageBytes is the least that a write leaves for the kernel to flush.
const pageBytes = 4096

// usualDirs starts with /var/tmp, because /tmp is often in memory. A container with a read-only root has only the
// last two: the working directory, which is the image's volume, and a small file system in memory.
var usualDirs = []string{"/var/tmp", "/tmp", ".", "/dev/shm"}

// Dir returns $TMPDIR, or else the first of the usual directories in which the process can create a file.
func Dir() string {
	if dir := os.Getenv("TMPDIR"); dir != "" {
		return dir
	}
	for _, dir := range usualDirs {
		if f, err := Create(dir, 0); err == nil {
			f.Close()
			return dir
		}
	}
	return usualDirs[0] // Create reports the problem, if the caller needs a file
}

// File is a file without a name, so its space is freed however the process ends. It is used by one goroutine.
//
// It fsyncs its data in steps. The kernel would otherwise write gigabytes at once, and stall the fsyncs of a node on
// the same disk.
type File struct {
	file        *os.File
	fsync       func() error
	maxUnsynced int
	unsynced    int
}

// Create returns an empty File in dir, which fsyncs whenever its writes have changed maxUnsynced bytes of pages.
func Create(dir string, maxUnsynced int) (*File, error) {
	file, err := os.CreateTemp(dir, "unkai-scratch-")
	if err != nil {
		return nil, explainError(err)
	}
	if err := os.Remove(file.Name()); err != nil {
		return nil, explainError(errors.Join(err, file.Close()))
	}
	return &File{file: file, fsync: file.Sync, maxUnsynced: maxUnsynced}, nil
}

// WriteAt implements io.WriterAt. After an error, earlier writes may be lost too.
func (f *File) WriteAt(p []byte, offset int64) (int, error) {
	n, err := f.file.WriteAt(p, offset)
	f.unsynced += max(n, pageBytes)
	if err == nil && f.unsynced >= f.maxUnsynced {
		f.unsynced = 0
		err = f.fsync()
	}
	return n, explainError(err)
}

// ReadAt implements io.ReaderAt.
func (f *File) ReadAt(p []byte, offset int64) (int, error) { return f.file.ReadAt(p, offset) }

// Close frees the file's space. It accepts a nil File.
func (f *File) Close() {
	if f != nil {
		_ = f.file.Close() // Its contents are no longer needed
	}
}

func explainError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w; set TMPDIR to a writable directory with more free space", err)
}
