//go:build !linux

package mount

import (
	"testing"

	"unkai/internal/test/testenv"
)

// Tmpfs skips the test, because small disks need Linux.
func Tmpfs(t *testing.T, _ int) string {
	t.Helper()
	testenv.SkipOrFailInCI(t, "small disks are mounted on Linux only")
	return ""
}

func freeBytes(*testing.T, string) int64 { return 0 }
