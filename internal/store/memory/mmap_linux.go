package memory

import "golang.org/x/sys/unix"

// mapFlags are the flags with which mapMemory (mmap_unix.go) maps the memory for records. MAP_NORESERVE
// reserves no swap space for pages that are never touched.
const mapFlags = unix.MAP_ANON | unix.MAP_PRIVATE | unix.MAP_NORESERVE

// adviseHugePages requests transparent huge pages, which cut the time of a random read by about a
// quarter. It is harmless if the system has none, so the error is ignored.
func adviseHugePages(m []byte) { _ = unix.Madvise(m, unix.MADV_HUGEPAGE) }
