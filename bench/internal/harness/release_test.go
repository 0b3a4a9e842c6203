package harness

import (
	"testing"
)

func TestChangelogHasLastRelease(t *testing.T) {
	if commit, err := findLastRelease("../../../CHANGELOG.md"); err != nil || len(commit) < 7 {
		t.Errorf("got %q, %v", commit, err)
	}
}
