package pebblefs

import (
	"testing"
	"testing/synctest"
	"time"
)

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

func TestReadAgeIsThatOfOldestRunningRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g Guard
		expect := func(want time.Duration) {
			t.Helper()
			time.Sleep(time.Second)
			if got := g.SampleReadAge(); got != want {
				t.Errorf("got %v, want %v", got, want)
			}
		}
		expect(0)
		first := g.reads.startRead()
		expect(0)
		second := g.reads.startRead()
		expect(time.Second)
		expect(2 * time.Second)
		g.reads.finishRead(first)
		expect(2 * time.Second)
		g.reads.finishRead(second)
		expect(0)
		expect(0)
	})
}
