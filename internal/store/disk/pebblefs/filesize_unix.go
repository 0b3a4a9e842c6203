//go:build unix

package pebblefs

import (
	"os"
	"syscall"
)

// reclaimableBytes returns the disk space that removing a file would free.
func reclaimableBytes(f os.FileInfo) int64 {
	if s, ok := f.Sys().(*syscall.Stat_t); ok {
		if s.Nlink > 1 { // Another name keeps the data
			return 0
		}
		return int64(s.Blocks) * 512 // stat counts in these units on every file system
	}
	return f.Size() // Not a file of the operating system, as in Pebble's in-memory file system
}
