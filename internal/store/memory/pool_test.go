package memory

import "testing"

// Freed pages are reused, including those released to the OS, and no page is allocated twice.
func TestPoolReusesPages(t *testing.T) {
	const limit = 2000 * pageSize
	p := newPool(limit)
	defer func() { _ = p.close() }()
	takeAll := func(prio allocPriority) (pages []uint32) {
		t.Helper()
		seen := map[uint32]bool{}
		for {
			page, segments, ok := p.allocPage(prio)
			if !ok {
				return pages
			}
			if seen[page] {
				t.Fatalf("page %d was handed out twice", page)
			}
			seen[page] = true
			mem := pageOf(segments, page)
			mem[0], mem[pageSize-1] = 1, 1
			pages = append(pages, page)
		}
	}
	for round := range 3 {
		pages := takeAll(priorityGrow)
		if used, full := p.usage(); len(pages) != 2000-2000/128 || !full || used != int64(len(pages))*pageSize {
			t.Fatalf("round %d: %d pages, %d bytes used, full %v", round, len(pages), used, full)
		}
		reserve := takeAll(priorityDelete)
		if len(reserve) != 2000/128+2000/16 { // Deletes may exceed the limit by a sixteenth
			t.Errorf("round %d: a reserve of %d pages", round, len(reserve))
		}
		if page, _, ok := p.allocPage(priorityUnlimited); !ok {
			t.Error("no page beyond the limit")
		} else {
			p.freePage(page)
		}
		for _, page := range append(pages, reserve...) {
			p.freePage(page)
		}
		if used, full := p.usage(); used != 0 || full {
			t.Errorf("round %d: %d bytes used, full %v", round, used, full)
		}
		if len(p.resident) > maxResidentFree && len(p.released) > 0 {
			t.Errorf("%d free pages were kept, want %d at most", len(p.resident), maxResidentFree)
		}
	}
	if int(p.nextPage) > 2000+2000/16+1 {
		t.Errorf("%d pages were mapped for a limit of 2000", p.nextPage)
	}
}
