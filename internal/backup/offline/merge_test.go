package offline

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"unkai/internal/base/humanize"
	"unkai/internal/core/disaster"
	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// exportRecords passes one key to an exporter, with one record for each of its intact copies. It returns the
// exported keys and values.
func exportRecords(t *testing.T, x *exporter, key string, hasUnreadable bool, records ...store.Record) string {
	t.Helper()
	copies := keyCopies{records: records, hasUnreadable: hasUnreadable}
	for i := range records {
		decoded, err := store.DecodeCausal(&records[i])
		check(t, err)
		copies.Copies, copies.causal = append(copies.Copies, disaster.Copy{}), append(copies.causal, decoded)
	}
	var words []string
	x.write = func(k *kv.Listed) error {
		for _, it := range append([]kv.Item{k.Item}, k.Siblings...) {
			words = append(words, fmt.Sprintf("%s=%.9s", k.Key, strings.TrimSpace(string(it.Value))))
		}
		return nil
	}
	if x.mayHoldWantedKey([]byte(key)) {
		check(t, x.exportKey(&store.Entry{Key: []byte(key)}, &copies))
	}
	return strings.Join(words, " ")
}

func expiringAt(expiry int64) store.Record {
	r := item(2, 5, "a")
	r.Item.Expiry = expiry
	return r
}

func TestNewestLiveVersionIsExported(t *testing.T) {
	top := newTopology(t, 1, 2)
	tombstone := item(2, 6, "")
	tombstone.Tombstone, tombstone.Item = true, kv.Item{}
	promise := store.Record{Promise: kv.MakeBallot(9, 1), Epoch: 9}
	for name, test := range map[string]struct {
		top           *topology.Topology
		records       []store.Record
		hasUnreadable bool
		want          string
		unreadable    int
	}{
		"expires later":            {top, []store.Record{expiringAt(testNow + 1)}, false, "k=a", 0},
		"expires now":              {top, []store.Record{expiringAt(testNow)}, false, "", 0},
		"flushed":                  {top, []store.Record{item(1, 5, "a")}, false, "", 0},
		"record of the other mode": {top, []store.Record{sibling(1, 6, "b"), item(2, 5, "a")}, false, "k=a", 0},
		"no record":                {nil, []store.Record{{}}, false, "", 0},
		"only unreadable":          {top, []store.Record{{}, promise}, true, "", 1},
		"unreadable or deleted":    {top, []store.Record{{}, tombstone}, true, "", 0},
		// Without a topology, the newest record determines the mode.
		"newest is strong": {nil, []store.Record{sibling(1, 4, "b"), item(2, 5, "a")}, false, "k=a", 0},
		"newest has siblings": {
			nil, []store.Record{item(2, 4, "a"), sibling(1, 5, "b"), sibling(2, 6, "c"), promise}, false, "k=c k=b", 0,
		},
	} {
		for range 2 {
			x := &exporter{opts: Options{Now: testNow}, top: test.top, flushes: test.top}
			got := exportRecords(t, x, "k", test.hasUnreadable, test.records...)
			if got != test.want || x.report.Unreadable.Count != int64(test.unreadable) {
				t.Errorf("%s: got %q and %+v", name, got, x.report)
			}
			slices.Reverse(test.records)
		}
	}
}

func newGroupRecord() store.Record {
	var g hashtag.Group
	g.Put([]byte("g:{t}a"), kv.Item{CAS: 1, Value: []byte("1")})
	g.Put([]byte("g:{t}b"), kv.Item{CAS: 1, Value: []byte("2")})
	g.Put([]byte("g:{t}expired"), kv.Item{CAS: 1, Expiry: testNow})
	r := item(2, 5, "")
	r.Item.Flags, r.Item.Value = hashtag.Flags, g.Append(nil)
	return r
}

// A group is exported as its members. A record is a group if the topology says so, or else if its flags do.
func TestGroupsAreExportedAsMembers(t *testing.T) {
	top := newTopology(t, 1, 2)
	top.Namespaces = []topology.Namespace{{Prefix: []byte("g:"), R: 2, W: 2}}
	top.Namespaces[0].HashTags = true
	check(t, top.Seal())
	const name, members = "g: {t}", "g:{t}a=1 g:{t}b=2"
	group, plain, flagged := newGroupRecord(), item(2, 5, "a"), item(2, 5, "a")
	flagged.Item.Flags = hashtag.Flags
	for _, test := range []struct {
		top               *topology.Topology
		key               string
		record            store.Record
		prefix, want      string
		isUnreadableGroup bool
	}{
		{top, name, group, "", members, false},
		{top, name, group, "g:{t}b", "g:{t}b=2", false},
		{top, name, plain, "", "", true},
		{top, name, plain, "other", "", false},
		{top, "x: {t}", flagged, "", "x: {t}=a", false},
		{nil, name, group, "", members, false},
		{nil, name, group, "g:{t}b", "g:{t}b=2", false},
		{nil, name, plain, "", name + "=a", false},
		{nil, name, plain, "g:{t}b", "", false},
		{nil, name, flagged, "", "", true},
		{nil, "g:", flagged, "", "g:=a", false},
	} {
		x := &exporter{opts: Options{Now: testNow, Prefix: []byte(test.prefix)}, top: test.top}
		got := exportRecords(t, x, test.key, false, test.record)
		if got != test.want || x.report.IsComplete() == test.isUnreadableGroup ||
			x.report.Keys != int64(strings.Count(got, "=")) {
			t.Errorf("%q with the prefix %q: got %q and %+v, want %q", test.key, test.prefix, got, x.report, test.want)
		}
	}
	// An unreadable key outside the prefix does not make an export incomplete.
	x := &exporter{opts: Options{Prefix: []byte("user:1")}, top: top}
	if exportRecords(t, x, "user:", true, store.Record{}); !x.report.IsComplete() {
		t.Errorf("got %+v", x.report)
	}
	failure := errors.New("the disk is full")
	x = &exporter{write: func(*kv.Listed) error { return failure }}
	if err := x.writeMembers(&store.Entry{}, &group.Item); !errors.Is(err, failure) {
		t.Errorf("the output fails, but got %v", err)
	}
}

// Only the always-writable namespaces within the export's prefix, or around it, need more replicas.
func TestEventualQuorumFollowsPrefix(t *testing.T) {
	top := newTopology(t, 1, 2)
	top.Namespaces = []topology.Namespace{
		{Prefix: []byte("a:"), R: 1, W: 1}, {Prefix: []byte("b:"), R: 1, W: 2}, {Prefix: []byte("c:"), R: 2, W: 2},
	}
	check(t, top.Seal())
	for prefix, want := range map[string]int{"": 3, "a": 3, "a:1": 3, "b": 2, "c:": 0, "d": 0} {
		if got := (&exporter{opts: Options{Prefix: []byte(prefix)}, top: top}).countEventualQuorum(0); got != want {
			t.Errorf("prefix %q: got %d replicas, want %d", prefix, got, want)
		}
	}
}

func TestKeySampleKeepsFirstKeys(t *testing.T) {
	var s humanize.KeySample
	for _, key := range "0123456789ab" {
		s.Add([]byte{byte(key)}, maxExamples)
	}
	if s.Count != 12 || strings.Join(s.Examples, "") != "0123456789" {
		t.Errorf("got %+v", s)
	}
}
