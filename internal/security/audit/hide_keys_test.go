package audit

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
)

func TestLogHidesKeys(t *testing.T) {
	var out strings.Builder
	log := HideKeys(slog.New(slog.NewJSONHandler(&out, nil)))
	const key = `session:"s3cr3t`
	log.Warn("found a corrupt record", "key", key, "err", errors.New(`host "db1" is down`))
	log.With("key", []byte(key)).Warn("retrying")
	for _, format := range []string{"key %q: full", "memory: write of %q: full", "replicate %q: full"} {
		log.Warn("failed", "err", fmt.Errorf(format, key))
	}
	got := out.String()
	if strings.Contains(got, "s3cr3t") || !strings.Contains(got, "db1") || strings.Count(got, ": full") != 3 {
		t.Errorf("got %s", got)
	}
}
