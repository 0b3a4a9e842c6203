package atomicfile

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
)

func TestFailedWriteKeepsOldFile(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "file")
	expect := func(want string, wantEntries int) {
		t.Helper()
		got, readErr := os.ReadFile(path)
		entries, listErr := os.ReadDir(dir)
		if err := errors.Join(readErr, listErr); err != nil || string(got) != want || len(entries) != wantEntries {
			t.Fatalf("got %q and the entries %v, %v", got, entries, err)
		}
	}
	if err := Write(path, 0o640, Text("old")); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode() != 0o640 {
		t.Errorf("got %v, %v", info, err)
	}
	fail := func(w io.Writer) error { return errors.Join(Text("part")(w), io.ErrShortWrite) }
	if err := Write(path, 0o600, fail); !errors.Is(err, io.ErrShortWrite) {
		t.Errorf("got %v", err)
	}
	expect("old", 1)

	staged, err := Stage(path, 0o600, Text("new"))
	if err != nil {
		t.Fatal(err)
	}
	expect("old", 2)
	if err := errors.Join(staged.Commit(), staged.Discard()); err != nil {
		t.Fatal(err)
	}
	expect("new", 1)
}
