//go:build !linux

package e2e

import (
	"testing"

	"unkai/internal/test/testenv"
)

// mountDisk skips the test, because small disks need Linux.
func mountDisk(t *testing.T, _ int) string {
	t.Helper()
	testenv.SkipOrFailInCI(t, "small disks are mounted on Linux only")
	return ""
}

func freeBytes(*testing.T, string) int64 { return 0 }
