package lincheck_test

import (
	"io"
	"strings"
	"testing"

	"unkai/internal/tools/lincheck"
)

func TestLockWorkloadFindsLostUpdate(t *testing.T) {
	const first = "STORED;EN;STORED;DELETED;"
	for name, tc := range map[string]struct {
		replies []string
		isLost  bool
	}{
		"in order":                    {[]string{first, "STORED;VA 1;1;STORED;DELETED;"}, false},
		"stale read":                  {[]string{first, first}, true},
		"stale read without the lock": {[]string{first, "NOT_STORED;EN;"}, false},
		"failed write":                {[]string{"STORED;EN;SERVER_ERROR in doubt;", first}, false},
	} {
		var w lincheck.LockWorkload
		for _, replies := range tc.replies {
			_, err := w.TryUpdate(struct {
				io.Reader
				io.Writer
			}{strings.NewReader(strings.ReplaceAll(replies, ";", "\r\n")), io.Discard})
			if (err != nil) != strings.Contains(replies, "ERROR") {
				t.Errorf("%s: %q: %v", name, replies, err)
			}
		}
		if err := w.Check(); (err != nil) != tc.isLost {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
