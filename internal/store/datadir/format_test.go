package datadir

import (
	"strings"
	"testing"
)

// The format never decreases, and Open rejects a format that is too new.
func TestFormat(t *testing.T) {
	path := t.TempDir()
	for i, c := range []struct{ raise, want int }{{1, 1}, {2, 2}, {1, 2}, {newestFormat + 1, newestFormat + 1}} {
		d, err := Open(path, "disk", func() (uint64, error) { return 7, nil })
		if err != nil {
			t.Fatalf("%d: %v", i, err)
		}
		if err := d.RaiseFormat(c.raise); err != nil || d.identity.Format != c.want {
			t.Errorf("%d: format %d, %v; want %d", i, d.identity.Format, err, c.want)
		}
		if err := d.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := Open(path, "disk", nil); err == nil || !strings.Contains(err.Error(), "it was written by a newer version") {
		t.Errorf("opening an unknown format: %v", err)
	}
}
