package upgrade

import (
	"fmt"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
	"unkai/internal/test/testenv"
)

// The export reads the directory of each release, also during an upgrade. The node is killed after each write.
func TestOfflineExportOfEarlierRelease(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	release.ForEach(t, release.All, func(t *testing.T, old string) {
		s := harness.NewServerConfig(t, "disk", "--buckets", "16")
		for i, program := range append([]string{old}, listUpgradeSteps(old)...) {
			s.Program = program
			server := s.Start(t)
			harness.Connect(t, server).ExpectReply(t, fmt.Sprintf("set k%d 0 0 1\r\nx\r\n", i), "STORED")
			server.Kill(t)
			if out := harness.RunProgram(t, 0, harness.BinaryPath(t), "export", "--data", s.Dir); strings.Count(out, `"value":"x"`) != i+1 {
				t.Errorf("run %d: got %s", i, out)
			}
		}
	})
}
