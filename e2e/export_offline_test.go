package e2e

import (
	"fmt"
	"strings"
	"testing"
)

// Each release and this version take turns on one directory, and are killed after a write.
func TestOfflineExportAcrossRollback(t *testing.T) {
	t.Parallel()
	forEachRelease(t, mixedClusterReleases, func(t *testing.T, old string) {
		s := newServerConfig(t, "disk", "--buckets", "16")
		for i, program := range []string{old, "", old, ""} {
			s.program = program
			server := s.start(t)
			connect(t, server).expectReply(t, fmt.Sprintf("set k%d 0 0 1\r\nx\r\n", i), "STORED")
			server.kill(t)
			if out := runProgram(t, 0, binaryPath(t), "export", "--data", s.dir); strings.Count(out, `"value":"x"`) != i+1 {
				t.Errorf("run %d: got %s", i, out)
			}
		}
	})
}
