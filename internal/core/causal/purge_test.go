package causal_test

import (
	"strings"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
)

var purgeWatermark = kv.Watermark{Counter: 10, Seat: 9}

// parseRecord returns a record with one version for each letter: v is a value, t a tombstone, and f a value that the
// flush of epoch 2 hides. purgeWatermark covers the lowercase ones. A plus is a replaced change above it.
func parseRecord(letters string) (r causal.Record) {
	for i, letter := range letters {
		seat, counter := kv.Seat(i+1), purgeWatermark.Counter
		if letter < 'a' {
			counter++
		}
		r.Seen.Intervals = append(r.Seen.Intervals, causal.Interval{Seat: seat, First: counter, Last: counter})
		dot := kv.MakeBallot(counter, seat)
		v := causal.Version{Dot: dot, ValueDot: dot, Epoch: 2, Item: kv.Item{Value: []byte("x"), CAS: uint64(dot)}}
		switch letter {
		case '+':
			continue
		case 't', 'T':
			v.Tombstone, v.Item = true, kv.Item{}
		case 'f', 'F':
			v.Epoch = 1
		}
		r.Versions = append(r.Versions, v)
	}
	return r
}

// formatVersions is the inverse of parseRecord, without the replaced changes.
func formatVersions(r causal.Record) (letters string) {
	for _, v := range r.Versions {
		letter := "v"
		if v.Tombstone {
			letter = "t"
		} else if v.Epoch == 1 {
			letter = "f"
		}
		if !purgeWatermark.Covers(v.Dot) {
			letter = strings.ToUpper(letter)
		}
		letters += letter
	}
	return letters
}

func TestPurgeRemovesOnlyCoveredDeadVersions(t *testing.T) {
	for before, want := range map[string]string{
		"v": "v", "V": "V", "T": "T", "t": "", "f": "", "tf": "",
		"vt": "v", "vf": "v", "vT": "vT", "tT": "T", "tV": "V", "vfT+": "vT",
		// Flushed values become tombstones, unless a value remains.
		"F": "T", "tF": "T", "vF": "vF", "vtF": "vF",
		// A replaced change may still arrive, so the record must stay.
		"t+": "t", "f+": "t", "tf+": "tt",
	} {
		r := parseRecord(before)
		purged, isChanged := r.Purge(purgeWatermark, causal.Flush{Epoch: 2})
		if got := formatVersions(purged); got != want || isChanged != (want != formatVersions(r)) {
			t.Errorf("%s: got %q, changed: %t; want %q", before, got, isChanged, want)
		}
	}
}

func TestTombstoneStaysUntilWatermarkReachesItsRemoval(t *testing.T) {
	for until, want := range map[uint64]string{purgeWatermark.Counter: "", purgeWatermark.Counter + 1: "t"} {
		r := parseRecord("t")
		r.Versions[0].LegacyRemoval = &causal.LegacyRemoval{Until: until}
		if purged, _ := r.Purge(purgeWatermark, causal.Flush{}); formatVersions(purged) != want {
			t.Errorf("removal until %d: got %q, want %q", until, formatVersions(purged), want)
		}
	}
}
