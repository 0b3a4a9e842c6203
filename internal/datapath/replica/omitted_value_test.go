package replica

import (
	"testing"

	"unkai"
	"unkai/internal/store"
)

// A replica has the value of an accept if it stores the accept's base, or has already accepted the call.
func TestTakeValueNeedsBaseOrProposal(t *testing.T) {
	base := Version{5, 2}
	for stored, want := range map[Version]bool{base: true, {9, 3}: true, {5, 3}: false, {9, 2}: false, {7, 2}: false} {
		c := Call{Ballot: 9, Epoch: 3}
		item := unkai.Item{CAS: 1, Value: []byte("v")}
		f := store.ReadResult{Record: store.Record{Ballot: stored.Ballot, Epoch: stored.Epoch, Item: item}}
		if got := c.takeValue(&f, base); got != want || want && string(c.Item.Value) != "v" {
			t.Errorf("with the stored version %v: got %t and %q", stored, got, c.Item.Value)
		}
	}
}
