package resources

import (
	"os"
	"slices"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

func TestFindAnonymousRanges(t *testing.T) {
	const maps = `00400000-00a00000 rw-p 00000000 fe:00 17 /usr/bin/unkai
01100000-01700000 rw-p 00000000 00:00 0 [anon: Go: heap]
01700000-04000000 ---p 00000000 00:00 0
04000000-04200000 rw-p 00000000 00:00 0
05000000-051ff000 rw-p 00000000 00:00 0
`
	all := []uintptr{0x1200000, 0x1400000, 0x4000000}
	for from, want := range map[uintptr][]uintptr{0: all, all[1]: all[1:], 0x4200000: nil} {
		if got := slices.Collect(findAnonymousRanges(maps, from)); !slices.Equal(got, want) {
			t.Errorf("from %x: got %x, want %x", from, got, want)
		}
	}
}

func TestSparseRangeIsNotCommittedUnderLimit(t *testing.T) {
	if os.Getpagesize() != pageSize {
		t.Skip("the system has another page size")
	}
	m, err := unix.Mmap(-1, 0, 2*hugePageSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Munmap(m) }()
	aligned := m[-uintptr(unsafe.Pointer(&m[0]))%hugePageSize:]
	for page := range pagesPerRange / 2 {
		aligned[page*pageSize] = 1
	}
	start := uintptr(unsafe.Pointer(&aligned[0]))
	before := countResidentPages(start)
	if before < pagesPerRange/2 {
		t.Fatalf("%d pages are resident, want at least %d", before, pagesPerRange/2)
	}
	if next := collapseRanges(start, 1, time.Time{}); next != start {
		t.Errorf("a pass without time continued from %#x to %#x", start, next)
	}
	collapseRanges(start, Memory{Limit: 1 << 30}.minResidentPages(), time.Now().Add(time.Hour))
	if after := countResidentPages(start); after > before {
		t.Errorf("the resident pages grew from %d to %d", before, after)
	}
}
