package purge_test

import (
	"fmt"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
)

// recordID identifies a causal.Record in the table. 0 is no record.
type recordID uint16

// recordTable stores each record once, and remembers the results of the real functions on them. A search calls them
// with the same arguments millions of times. Searches do not run in parallel.
type recordTable struct {
	records []causal.Record
	ids     map[string]recordID
	results map[call]result
}

// call is a function of package causal with its arguments.
type call struct {
	function                      uint8
	a, b                          recordID
	watermark, promised, compared mark
	flushed, reason               uint8
	place                         place
}

const (
	callReceive = iota
	callMergeFetched
	callPurge
)

type result struct {
	record recordID
	ok     bool
}

var table recordTable

func resetTable() {
	table = recordTable{records: make([]causal.Record, 1), ids: map[string]recordID{}, results: map[call]result{}}
}

func (id recordID) get() *causal.Record { return &table.records[id] }

func (id recordID) digest() uint64 { return id.get().Digest() }

// intern returns the ID of a record. It passes the record through its encoding, as a store does.
func intern(r causal.Record) recordID {
	if len(r.Versions) == 0 {
		return 0
	}
	head := r.Head()
	meta := r.AppendCausalMeta(nil, &head)
	key := fmt.Sprint(head) + string(meta)
	if id, ok := table.ids[key]; ok {
		return id
	}
	decoded, err := causal.Decode(head, meta)
	id := recordID(len(table.records))
	if err != nil || id == 0 {
		panic(fmt.Sprintf("cannot store record %d, %+v: %v", len(table.records), r, err))
	}
	table.records = append(table.records, decoded)
	table.ids[key] = id
	return id
}

func remember(c call, compute func() (causal.Record, bool)) (recordID, bool) {
	res, isKnown := table.results[c]
	if !isKnown {
		r, ok := compute()
		res = result{intern(r), ok}
		table.results[c] = res
	}
	return res.record, res.ok
}

func flushOf(t topology) causal.Flush { return causal.Flush{Epoch: kv.Epoch(t.flushed)} }

// receive merges a message into one of a node's stores. It reports whether the node has accepted it.
func (w *world) receive(p place, m message) bool {
	n := int(m.to)
	stored, view, reason := w.nodes[n].disks[p].applied, w.viewOf(n), causal.MergeReason(m.reason)
	c := call{callReceive, stored.record, m.record, stored.watermark, w.nodes[n].promised, m.compared, view.flushed, m.reason, p}
	next, ok := remember(c, func() (causal.Record, bool) {
		receiver := causal.Receiver{Watermark: c.watermark.watermark(), Promised: c.promised.watermark(), Flush: flushOf(view)}
		receiver.IsHintStore = p == hintStore
		return receiver.Receive(*c.a.get(), causal.Incoming{Record: *c.b.get(), Reason: reason, Compared: c.compared.watermark()})
	})
	isChanged := next.digest() != stored.record.digest()
	if !ok || isChanged && w.nodes[n].isFull {
		return false
	}
	if isChanged {
		w.writeRecord(n, p, next)
	}
	if p == mainStore && reason.NeedsSync() {
		w.sync(n, p)
	}
	return true
}

// fetch is another node's record, as a coordinator has read it.
type fetch struct {
	record recordID
	from   place
	_      uint8
}

func (w *world) fetchFrom(n int) fetch {
	return fetch{record: w.recordAt(n, w.placeOf(n)), from: w.placeOf(n)}
}

// mergeFetched returns the record to which a node applies an operation.
func (w *world) mergeFetched(n int, f fetch) recordID {
	stored := w.nodes[n].disks[w.placeOf(n)].applied
	c := call{function: callMergeFetched, a: stored.record, b: f.record, watermark: stored.watermark, place: f.from}
	merged, _ := remember(c, func() (causal.Record, bool) {
		fetched := causal.Fetched{FromReplicas: *c.b.get()}
		if f.from == hintStore {
			fetched = causal.Fetched{FromHints: *c.b.get()}
		}
		return causal.Receiver{Watermark: c.watermark.watermark()}.MergeFetched(*c.a.get(), &fetched), true
	})
	return merged
}

// purged returns a replica's record after a sweep, and whether the sweep changes it.
func (w *world) purged(n int) (recordID, bool) {
	stored, view := w.nodes[n].disks[mainStore].applied, w.viewOf(n)
	c := call{function: callPurge, a: stored.record, watermark: stored.watermark, flushed: view.flushed}
	return remember(c, func() (causal.Record, bool) { return c.a.get().Purge(c.watermark.watermark(), flushOf(view)) })
}
