//go:build cgo && linux

package resources

/*
#include <malloc.h>

static void limit_malloc(void) {
#ifdef __GLIBC__
	mallopt(M_MMAP_THRESHOLD, 128 << 10);
	mallopt(M_ARENA_MAX, 2);
#endif
}
*/
import "C"

// limitMallocOverhead makes glibc return large blocks to the kernel. By default, it keeps Pebble's freed
// blocks in up to eight arenas per core.
// Memory.FitNode calls this only under a small cgroup limit, where memory matters more than speed.
func limitMallocOverhead() { C.limit_malloc() }
