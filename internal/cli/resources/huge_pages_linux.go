package resources

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"unkai/internal/base/wait"
)

const (
	pageSize      = 4 << 10
	hugePageSize  = 2 << 20
	pagesPerRange = hugePageSize / pageSize

	collapseInterval = 2 * time.Second
	// A process that uses less than minBusyTime per interval either has CPU time to spare, or has a small
	// quota that a pass would exhaust.
	minBusyTime = collapseInterval / 8
	// A pass takes at most 1/passTimeDivisor of the interval, and of the CPU time that the process used in it.
	passTimeDivisor = 10
)

// UseHugePages moves the memory of a busy process to huge pages, until done is closed.
// A request touches the caches, the memtables and the Go heap at random, and a TLB miss is expensive
// in a virtual machine.
//
// It acts only if the kernel leaves the choice to the process. MADV_HUGEPAGE would commit the whole
// cache of a nearly idle node, and would not cover later growth of the heap.
func (m Memory) UseHugePages(done <-chan struct{}) {
	if m.isScarce() { // A partly freed huge page stays charged to the cgroup
		return
	}
	mode, _ := os.ReadFile("/sys/kernel/mm/transparent_hugepage/enabled") // Missing without huge pages
	if !bytes.Contains(mode, []byte("[madvise]")) || os.Getpagesize() != pageSize {
		return
	}
	var next uintptr
	lastCPUTime := readCPUTime()
	for range wait.Ticks(done, collapseInterval) {
		if used := readCPUTime() - lastCPUTime; used >= minBusyTime {
			next = collapseRanges(next, m.minResidentPages(), time.Now().Add(min(used, collapseInterval)/passTimeDivisor))
		}
		lastCPUTime = readCPUTime()
	}
}

// minResidentPages returns how much of a range must be in use. A huge page also commits the rest, for
// which a cgroup's limit leaves little space.
func (m Memory) minResidentPages() int {
	if m.Limit > 0 {
		return pagesPerRange * 15 / 16
	}
	return pagesPerRange / 8
}

func readCPUTime() time.Duration {
	var u unix.Rusage
	_ = unix.Getrusage(unix.RUSAGE_SELF, &u) // Cannot fail with these arguments
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// collapseRanges continues at an address, and returns the address for the next pass. A collapse
// changes no data, so it is harmless if the mappings have changed or the kernel lacks MADV_COLLAPSE.
func collapseRanges(from uintptr, minResidentPages int, deadline time.Time) (next uintptr) {
	maps, _ := os.ReadFile("/proc/self/maps") // Without it, there are no ranges
	for start := range findAnonymousRanges(string(maps), from) {
		if time.Now().After(deadline) {
			return start
		}
		if countResidentPages(start) < minResidentPages {
			continue
		}
		if _, _, errno := unix.Syscall(unix.SYS_MADVISE, start, hugePageSize, unix.MADV_COLLAPSE); errors.Is(errno, unix.ENOMEM) {
			return start + hugePageSize // Memory is fragmented, and each further attempt would compact it
		}
	}
	return 0
}

// findAnonymousRanges yields the aligned ranges of hugePageSize in the writable anonymous mappings,
// from an address on. maps is the content of /proc/self/maps.
func findAnonymousRanges(maps string, from uintptr) iter.Seq[uintptr] {
	return func(yield func(uintptr) bool) {
		for line := range strings.Lines(maps) {
			var start, end uintptr
			if _, err := fmt.Sscanf(line, "%x-%x rw-p 00000000 00:00", &start, &end); err != nil {
				continue
			}
			for start = (max(start, from) + hugePageSize - 1) &^ (hugePageSize - 1); start+hugePageSize <= end; start += hugePageSize {
				if !yield(start) {
					return
				}
			}
		}
	}
}

// countResidentPages returns 0 if the range is not mapped, or if the page map is unreadable. It avoids
// mincore, for which systemd's SystemCallFilter=@system-service kills the process.
func countResidentPages(start uintptr) (n int) {
	const (
		entrySize  = 8
		presentBit = 63
	)
	f, err := os.Open("/proc/self/pagemap")
	if err != nil {
		return 0
	}
	defer func() { _ = f.Close() }() // It is only read
	var entries [pagesPerRange * entrySize]byte
	if _, err := f.ReadAt(entries[:], int64(start/pageSize*entrySize)); err != nil {
		return 0
	}
	for entry := range slices.Chunk(entries[:], entrySize) {
		n += int(binary.NativeEndian.Uint64(entry) >> presentBit)
	}
	return n
}
