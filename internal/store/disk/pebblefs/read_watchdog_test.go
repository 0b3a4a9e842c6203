package pebblefs

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// The detector counts consecutive checks that see the same read. Neither a paused process nor many
// short reads count as a stall.
func TestStallDetector(t *testing.T) {
	g := new(Guard)
	r := &g.reads
	for range 2 * readSlots {
		r.finishRead(r.startRead())
		for range 2 * ReadStallTimeout / StallCheckInterval {
			if g.CheckStalledReads() {
				t.Fatal("detected a stall of a finished read")
			}
		}
	}
	for range 20 { // Successive reads in the same slot
		r.lastID.Add(readSlots - 1)
		p := r.startRead()
		if g.CheckStalledReads() {
			t.Fatal("detected a stall with only short reads")
		}
		r.finishRead(p)
	}
	for range 2 * readSlots { // More reads than slots
		r.startRead()
	}
	r.finishRead(r.startRead()) // An untracked read
	checks := 1
	for !g.CheckStalledReads() {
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
		for range 2 { // Successive reads in the same slot
			g.reads.lastID.Add(readSlots - 1)
			read := g.reads.startRead()
			expect(0)
			g.reads.finishRead(read)
		}
	})
}

// Each call that opens or reads a file is watched until it returns.
func TestGuardWatchesEachRead(t *testing.T) {
	for _, name := range []string{"store/000001.sst", "store/000001.log"} {
		disk := newTestDisk(t)
		disk.writeFile(name, []byte("data"))
		g := disk.newGuard()
		detectsStall := func() (isStalled bool) {
			for range ReadStallTimeout/StallCheckInterval + 1 {
				isStalled = g.CheckStalledReads()
			}
			return isStalled
		}
		disk.inject = func(call string) error {
			if !detectsStall() {
				t.Errorf("%s is not watched", call)
			}
			return nil
		}
		f, err := g.Open(name)
		must(t, err)
		must(t, errors.Join(onlyError(f.Read(make([]byte, 1))), onlyError(f.ReadAt(make([]byte, 1), 0))))
		if _, err := g.Open("missing"); err == nil || detectsStall() {
			t.Errorf("a finished read counts as stalled, or a missing file was opened: %v", err)
		}
	}
}
