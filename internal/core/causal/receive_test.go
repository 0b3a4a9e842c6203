package causal_test

import (
	"reflect"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
)

// The records are in the notation of parseRecord. Letters at the same position have the same dot.
func TestReceiveKeepsPurgedValuesDeleted(t *testing.T) {
	const refused = "refused"
	var (
		promised  = causal.Receiver{Promised: purgeWatermark}
		hintStore = causal.Receiver{Promised: purgeWatermark, IsHintStore: true}
		purged    = causal.Receiver{Promised: purgeWatermark, Watermark: purgeWatermark}
	)
	type incoming struct {
		reason   causal.MergeReason
		compared kv.Watermark
	}
	write, handoff := incoming{reason: causal.MergeWrite}, incoming{reason: causal.MergeHandoff}
	repair, lateRepair := incoming{causal.MergeRepair, purgeWatermark}, incoming{reason: causal.MergeRepair}
	for _, c := range []struct {
		name     string
		receiver causal.Receiver
		incoming
		stored, sent, want string
	}{
		{"new write", promised, write, "", "V", "V"},
		{"delayed write", promised, write, "", "v", refused},
		{"new write beside an old value", promised, write, "", "vV", "vV"},
		{"handoff to a replica", promised, handoff, "", "v", "v"},
		{"handoff of a purged value", purged, handoff, "", "v", ""},
		{"new hint", hintStore, handoff, "", "V", "V"},
		{"delayed hint", hintStore, handoff, "", "v", refused},
		{"repair of a lost value", purged, repair, "", "v", "v"},
		{"repair after the watermark has risen", purged, lateRepair, "", "v", refused},
		{"repair of a purged tombstone", purged, repair, "", "t", ""},
		{"repair of a needed tombstone", purged, repair, "", "T", "T"},
		{"repair deletes a value", purged, repair, "v", "t", "t"},
	} {
		in := causal.Incoming{Record: parseRecord(c.sent), Reason: c.reason, Compared: c.compared}
		next, ok := c.receiver.Receive(parseRecord(c.stored), in)
		got := formatVersions(next)
		if !ok {
			got += refused
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestWatermarkAppliesOnlyToFetchedHints(t *testing.T) {
	n, _ := partitionedPair(set("old"))
	old := n.record
	n.applyOp(del)
	deleted, watermark := n.record, kv.Watermark{Counter: *n.counter, Seat: n.seat}
	n.applyOp(set("new"))
	for _, c := range []struct {
		name    string
		stored  causal.Record
		fetched causal.Fetched
		want    string
	}{
		{"lost record", causal.Record{}, causal.Fetched{FromReplicas: old}, "old"},
		{"new hint", causal.Record{}, causal.Fetched{FromHints: n.record}, "new"},
		{"purged hint", causal.Record{}, causal.Fetched{FromHints: old}, ""},
		{"hint of a delete", old, causal.Fetched{FromHints: deleted}, ""},
	} {
		r := (causal.Receiver{Watermark: watermark}).MergeFetched(c.stored, &c.fetched)
		if got := string(winnerOf(&r, 0).Value); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
	// The record may have been lost, so its absence must not delete the values of other replicas.
	receiver := causal.Receiver{Watermark: watermark}
	if r := receiver.MergeFetched(causal.Record{}, new(causal.Fetched)); !reflect.ValueOf(r).IsZero() {
		t.Errorf("an absent record became %+v", r)
	}
}
