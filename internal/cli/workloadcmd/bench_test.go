package workloadcmd

import (
	"strings"
	"testing"
	"time"

	"unkai/internal/tools/bench"
)

func TestProgressIsOneLine(t *testing.T) {
	got := formatProgress(
		bench.Progress{Elapsed: 3 * time.Second, Operations: 12, Throughput: 4.2, MeanLatency: 1234567})
	if strings.Count(got, "\n") != 1 || !strings.Contains(got, "1.235ms") {
		t.Errorf("%q", got)
	}
}
