package layout

import (
	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store/disk/pebblefs"
)

// MinReserve is the space that flushes and compactions need. The ballast is half of it.
const MinReserve = 2 * pebblefs.MaxBallastSize

// DefaultReserve returns 1% of the disk, but at least the smaller of MinReserve and a quarter of the disk.
func DefaultReserve(fs vfs.FS, dir string) uint64 {
	d, err := fs.GetDiskUsage(dir)
	if err != nil {
		return MinReserve
	}
	return max(min(MinReserve, d.TotalBytes/4), d.TotalBytes/100)
}
