package topology

import (
	"errors"
	"fmt"
	"testing"
)

func TestIndexes(t *testing.T) {
	first := New(42, 16, 3, 2, 2, Node{ID: 1, Weight: 1})
	top := mustSeal(t)(first.AddIndex([]byte("session:"), "user"))
	if _, err := top.AddIndex([]byte("session:"), "user"); !errors.Is(err, ErrIndexExists) {
		t.Errorf("twice: %v", err)
	}
	top = mustSeal(t)(top.AddIndex(nil, "address.city"))
	top = mustSeal(t)(top.RemoveIndex(nil, "address.city"))
	if _, err := top.RemoveIndex(nil, "address.city"); !errors.Is(err, ErrNoIndex) {
		t.Errorf("removed twice: %v", err)
	}
	top = mustSeal(t)(top.AddIndex(nil, "address.city"))
	if top.Indexes[0].Number != 1 || top.Indexes[1].Number != 3 {
		t.Errorf("a number was used again: %+v", top.Indexes)
	}
	read, err := Decode(top.Encode())
	if err != nil || len(read.Indexes) != 2 || read.LastIndexNumber != 3 || read.Digest() != top.Digest() {
		t.Errorf("%+v: %v", read, err)
	}
	for prefix, field := range map[string]string{"a": "", "b": "x..y", "a b": "x", "c": "x=y"} {
		if _, err := top.AddIndex([]byte(prefix), field); err == nil {
			t.Errorf("accepted field %q with prefix %q", field, prefix)
		}
	}
	for i := range MaxIndexes - 2 {
		top = mustSeal(t)(top.AddIndex(nil, fmt.Sprint("f", i)))
	}
	if next := mustSeal(t)(top.RemoveIndex([]byte("session:"), "user")); next.Indexes[0].Number != 3 {
		t.Errorf("the first index was not removed: %+v", next.Indexes[0])
	}
	if _, err := top.AddIndex(nil, "last"); err == nil {
		t.Error("added more than MaxIndexes indexes")
	}
	for name, corrupt := range map[string]func(*Topology){
		"duplicate number":  func(t *Topology) { t.Indexes = []Index{{1, nil, "a"}, {1, nil, "b"}} },
		"duplicate index":   func(t *Topology) { t.Indexes = []Index{{1, nil, "a"}, {2, nil, "a"}} },
		"unassigned number": func(t *Topology) { t.Indexes = []Index{{t.LastIndexNumber + 1, nil, "a"}} },
		"no field":          func(t *Topology) { t.Indexes = []Index{{1, nil, ""}} },
	} {
		next := top.cloneNext()
		if corrupt(&next); next.Seal() == nil {
			t.Errorf("%s: Seal succeeded", name)
		}
	}
}
