package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// An earlier release ignores the checkpoint of a graceful shutdown, and changes the store. This
// version must not use that checkpoint afterwards.
func TestEarlierReleaseInvalidatesCheckpoint(t *testing.T) {
	t.Parallel()
	forEachRelease(t, releasesWithoutCheckpoints, func(t *testing.T, old string) {
		s := newServerConfig(t, "disk")
		for round, program := range []string{old, "", "", old, ""} {
			s.program = program
			p := s.start(t)
			p.sendSignal(t, syscall.SIGTERM)
			if code := p.awaitExit(t); code != 0 {
				t.Fatalf("round %d: exit code %d", round, code)
			}
			if ignored := strings.Contains(p.output.String(), "ignoring the checkpoint"); ignored != (round == 4) {
				t.Errorf("round %d: the checkpoint was ignored: %t", round, ignored)
			}
			if _, err := os.Stat(filepath.Join(s.dir, "store", "CHECKPOINT")); (err == nil) != (round > 0) {
				t.Errorf("round %d: looking for the checkpoint: %v", round, err)
			}
		}
	})
}
