package restore

import (
	"testing"

	"unkai/internal/backup"
)

// A namespace keeps its mode in a cluster with another replication factor.
func TestFitNamespace(t *testing.T) {
	for _, c := range []struct {
		r, w, n      int
		always       bool
		wantR, wantW int
		fits         bool
	}{{2, 2, 3, true, 1, 1, true}, {2, 2, 5, false, 3, 3, true}, {3, 5, 3, false, 2, 2, true}, {1, 2, 5, true, 1, 2, true}, {1, 1, 1, true, 1, 1, false}} {
		got, fits := fitNamespace(backup.Namespace{R: c.r, W: c.w, AlwaysWritable: c.always}, &backup.Settings{N: c.n, R: c.n/2 + 1, W: c.n/2 + 1})
		if got.R != c.wantR || got.W != c.wantW || fits != c.fits {
			t.Errorf("%+v: got %+v, %v", c, got, fits)
		}
	}
}
