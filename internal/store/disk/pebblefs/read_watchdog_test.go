package pebblefs

import "testing"

// The detector counts consecutive checks that see the same read. Neither a paused process nor many
// short reads count as a stall.
func TestStallDetector(t *testing.T) {
	var r readTracker
	var detector stallDetector
	if detector.checkStalled(&r) {
		t.Fatal("detected a stall with no reads")
	}
	for range 100 {
		p := r.startRead()
		if detector.checkStalled(&r) {
			t.Fatal("detected a stall with only short reads")
		}
		r.finishRead(p)
	}
	for range 2 * readSlots { // More reads than slots
		r.startRead()
	}
	checks := 1
	for !detector.checkStalled(&r) {
		checks++
	}
	if want := int(ReadStallTimeout/StallCheckInterval) + 1; checks != want {
		t.Errorf("detected the stall at check %d, want %d", checks, want)
	}
}
