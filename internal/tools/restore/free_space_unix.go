//go:build linux || darwin

package restore

import (
	"fmt"

	"golang.org/x/sys/unix"
)

func readFreeSpace(dir string) (int64, error) {
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil {
		return 0, fmt.Errorf("%s: %w", dir, err)
	}
	return int64(fs.Bavail * uint64(fs.Bsize)), nil
}
