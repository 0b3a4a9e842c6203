package indexes_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"unkai/internal/core/terms"
)

func TestUnreadableValuesAreCounted(t *testing.T) {
	nested := func(depth, padding int) string {
		return `{"user":"joe","x":` + strings.Repeat("[", depth-1) + "1" + strings.Repeat("]", depth-1) + strings.Repeat(" ", padding) + "}"
	}
	f := newFixture(t)
	f.Accept(t, f.Nodes[0], "before", nested(terms.MaxDepth+1, 0), 1<<20)
	f.changeTopology(addUserIndex)
	f.buildIndexes()
	want := int64(1)
	for i, c := range []struct {
		value      string
		unreadable int64
	}{
		{nested(terms.MaxDepth, 0), 0},
		{nested(terms.MaxDepth, 300_000), 0},
		{`{"other":1}`, 0},
		{string(terms.AppendExplicit(nil, []byte("city=Paris"))) + "not JSON", 0},
		{nested(terms.MaxDepth+1, 0), 1},
		{nested(terms.MaxDepth+1, 300_000), 1},
		{`{"user":"joe"`, 1},
		{`a:1:{s:4:"user";s:3:"joe";}`, 1},
	} {
		key := fmt.Sprint("k", i)
		f.Accept(t, f.Nodes[0], key, c.value, 1<<20)
		f.Accept(t, f.Nodes[0], key, `{"user":"ann"}`, 1<<30) // does not count the old value again
		want += c.unreadable
		if total, index := f.maintainer.UnreadableValues(), f.maintainer.Report().Indexes[0].Unreadable; total != want || index != want {
			t.Fatalf("after value %d: %d in total and %d for the index, want %d", i, total, index, want)
		}
	}
}

// An index that an earlier release has built lacks the entries of unreadable values.
func TestIndexGainsUnreadableEntriesAfterUpgrade(t *testing.T) {
	f := newFixture(t)
	f.Accept(t, f.Nodes[0], "k", "not JSON", 1<<20)
	f.changeTopology(addUserIndex)
	top := f.Topology.Load()
	number := top.Indexes[0].Number
	saved, err := json.Marshal(top.Indexes[0])
	if err != nil {
		t.Fatal(err)
	}
	f.file = fmt.Appendf(nil, `{"indexes":[%s,"built":%d}]}`, saved[:len(saved)-1], top.Buckets)
	f.openMaintainer(false /* relaxedSync */)
	for done := false; !done; {
		if !f.maintainer.IsBuilt(number) {
			t.Fatal("the index has stopped serving queries")
		}
		done, err = f.maintainer.Step(t.Context())
		if err != nil {
			t.Fatal(err)
		}
	}
	if n := f.countEntries(number); n != 1 {
		t.Errorf("the index has %d entries, want 1", n)
	}
}
