package upgrade

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
	"unkai/internal/test/testenv"
)

// An earlier release ignores the checkpoint of a graceful shutdown, and changes the store. This
// version must not use that checkpoint afterwards.
func TestEarlierReleaseInvalidatesCheckpoint(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	release.ForEach(t, release.WithoutCheckpoints, func(t *testing.T, old string) {
		s := harness.NewServerConfig(t, "disk")
		for round, program := range []string{old, "", "", old, ""} {
			s.Program = program
			p := s.Start(t)
			p.SendSignal(t, syscall.SIGTERM)
			if code := p.AwaitExit(t); code != 0 {
				t.Fatalf("round %d: exit code %d", round, code)
			}
			if ignored := strings.Contains(p.Output.String(), "ignoring the checkpoint"); ignored != (round == 4) {
				t.Errorf("round %d: the checkpoint was ignored: %t", round, ignored)
			}
			if _, err := os.Stat(filepath.Join(s.Dir, "store", "CHECKPOINT")); (err == nil) != (round > 0) {
				t.Errorf("round %d: looking for the checkpoint: %v", round, err)
			}
		}
	})
}
