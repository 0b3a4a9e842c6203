//go:build unix && !linux

package memory

import "golang.org/x/sys/unix"

// mapFlags are the flags with which mapMemory (mmap_unix.go) maps the memory for records.
const mapFlags = unix.MAP_ANON | unix.MAP_PRIVATE

// adviseHugePages does nothing, because these systems have no such advice.
func adviseHugePages([]byte) {}
