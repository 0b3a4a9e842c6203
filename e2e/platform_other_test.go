//go:build !linux

package e2e

import (
	"testing"

	"unkai/internal/test/testenv"
)

func mountSmallDisk(t *testing.T) string {
	t.Helper()
	testenv.SkipOrFailInCI(t, "small disks are mounted on Linux only")
	return ""
}

func mountDisk(t *testing.T, _ int) string { return mountSmallDisk(t) }

func freeBytes(*testing.T, string) int64 { return 0 }
