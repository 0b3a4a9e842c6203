package backup

import (
	"errors"
	"io"
	"os"
	"slices"
	"testing"
)

// createLargeFile writes a file of the given size in small pieces, with sync in place of fsync.
func createLargeFile(t *testing.T, size int, sync func(*os.File) error) error {
	before := fsync
	defer func() { fsync = before }()
	fsync = sync
	dir := &Directory{path: t.TempDir()}
	return dir.createFile("large", func(w io.Writer) error {
		for piece := range slices.Chunk(make([]byte, size), 1000) {
			if _, err := w.Write(piece); err != nil {
				return err
			}
		}
		return nil
	})
}

func TestLargeFileIsSyncedInSteps(t *testing.T) {
	const size = 2*bytesPerSync + 5000
	var synced []int64
	err := createLargeFile(t, size, func(f *os.File) error {
		offset, err := f.Seek(0, io.SeekCurrent)
		synced = append(synced, offset)
		return err
	})
	want := []int64{bytesPerSync, 2 * bytesPerSync, size}
	if err != nil || !slices.Equal(synced, want) {
		t.Errorf("got fsyncs at %d and the error %v, want fsyncs at %d", synced, err, want)
	}
}

// Linux reports a lost write to one fsync only, so the last fsync of the file would succeed.
func TestFailedStepFailsTheFile(t *testing.T) {
	errLost := errors.New("lost a write")
	next := errLost
	err := createLargeFile(t, 2*bytesPerSync, func(*os.File) error {
		result := next
		next = nil
		return result
	})
	if !errors.Is(err, errLost) {
		t.Errorf("got %v, want %v", err, errLost)
	}
}
