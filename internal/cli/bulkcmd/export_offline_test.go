package bulkcmd

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"unkai/internal/backup/offline"
)

func TestStaleOfflineExportFailsAndReplacesNoFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "keys.jsonl")
	for _, line := range []string{"first\n", "second\n"} {
		err := replaceFileOnSuccess(path, false, func(w io.Writer) error {
			_, err := io.WriteString(w, line)
			return errors.Join(err, checkOfflineExport(&offline.Report{MaybeStale: []int{3}}))
		})
		if text, _ := os.ReadFile(path); !errors.Is(err, errMaybeStale) || string(text) != "first\n" {
			t.Errorf("the file has %q after the error %v", text, err)
		}
	}
}
