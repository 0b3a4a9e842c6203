package e2e

import (
	"fmt"
	"strings"
	"testing"
)

// Each release and this version take turns on one directory, and are killed after a write.
func TestOfflineExportAcrossRollback(t *testing.T) {
	t.Parallel()
	ForEachRelease(t, MixedClusterReleases, func(t *testing.T, old string) {
		s := NewServerConfig(t, "disk", "--buckets", "16")
		for i, program := range []string{old, "", old, ""} {
			s.Program = program
			server := s.Start(t)
			Connect(t, server).ExpectReply(t, fmt.Sprintf("set k%d 0 0 1\r\nx\r\n", i), "STORED")
			server.Kill(t)
			if out := RunProgram(t, 0, BinaryPath(t), "export", "--data", s.Dir); strings.Count(out, `"value":"x"`) != i+1 {
				t.Errorf("run %d: got %s", i, out)
			}
		}
	})
}
