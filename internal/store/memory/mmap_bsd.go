//go:build unix && !linux

package memory

import "golang.org/x/sys/unix"

const mapFlags = unix.MAP_ANON | unix.MAP_PRIVATE

// adviseHugePages does nothing, because these systems have no such advice.
func adviseHugePages([]byte) {}
