package storetest

import (
	"bytes"
	"errors"
	"fmt"
	"hash/fnv"
	"math/bits"
	"runtime"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// This file holds the helpers that the conformance tests share. They build records and writes, wait for an
// engine's asynchronous callbacks, and compare what the engine returns.

// tester is what *testing.T and *rapid.T have in common.
type tester interface {
	Helper()
	Errorf(format string, args ...any)
	Fatalf(format string, args ...any)
}

// completions is a write callback that queues the completed writes in order.
type completions chan *store.Write

func (d completions) WriteDone(w *store.Write) { d <- w }

// hashOf stands in for the key hash of core/ring.
func hashOf(key []byte) uint64 {
	h := fnv.New64a()
	h.Write(key)
	sum := h.Sum64() * 0x9e3779b97f4a7c15 // FNV's upper bits barely differ for short keys
	return bits.ReverseBytes64(sum ^ sum>>32)
}

// ballotN returns the n-th test ballot, or the zero ballot for 0.
func ballotN(n uint64) kv.Ballot {
	if n == 0 {
		return 0
	}
	return kv.MakeBallot(n, 3)
}

// newItem returns a plain record accepted at ballot b.
func newItem(b kv.Ballot, value string) store.Record {
	return store.Record{
		Ballot: b, Promise: b, Epoch: 1,
		Item: kv.Item{Value: []byte(value), CAS: uint64(b)},
	}
}

func newTombstone(b kv.Ballot) store.Record {
	return store.Record{Ballot: b, Promise: b, Epoch: 1, Tombstone: true}
}

// newWrite returns a write that expects a record whose ballot and promise are both expect.
func newWrite(b kv.Bucket, key []byte, expect kv.Ballot, r store.Record, d completions) *store.Write {
	return &store.Write{
		Bucket: b, Hash: hashOf(key), Key: key, ExpectedBallot: expect, ExpectedPromise: expect, Record: r, Callback: d,
	}
}

// newOverwrite returns a write that replaces old with r.
func newOverwrite(b kv.Bucket, key []byte, old, r store.Record) *store.Write {
	w := newWrite(b, key, old.Ballot, r, nil)
	w.ExpectedPromise = old.Promise
	return w
}

// tryWrite runs a write to completion and returns its error. It retries on ErrBusy.
func tryWrite(e store.Engine, w *store.Write) error {
	d := make(completions, 2) // A buggy second callback must not block
	w.Callback = d
	for {
		w.Err = nil
		e.Write(w)
		<-d
		if !errors.Is(w.Err, store.ErrBusy) {
			return w.Err
		}
		runtime.Gosched()
	}
}

func mustPut(t tester, e store.Engine, b kv.Bucket, key []byte, expect kv.Ballot, r store.Record) {
	t.Helper()
	if err := tryWrite(e, newWrite(b, key, expect, r, nil)); err != nil {
		t.Fatalf("write of %s at %v: %v", quoteBytes(key), r.Ballot, err)
	}
}

// putOver replaces a record, and fails the test if that fails.
func putOver(t tester, e store.Engine, b kv.Bucket, key []byte, old, r store.Record) {
	t.Helper()
	if err := tryWrite(e, newOverwrite(b, key, old, r)); err != nil {
		t.Fatalf("write of %s at %v over %v: %v", quoteBytes(key), r.Ballot, old.Ballot, err)
	}
}

// awaitBarrier waits until all applied writes are durable.
func awaitBarrier(t tester, e store.Engine) {
	t.Helper()
	runBarrier(t, e, new(store.Write))
}

func runBarrier(t tester, e store.Engine, w *store.Write) {
	t.Helper()
	d := make(completions, 2)
	w.Callback = d
	e.Barrier(w)
	<-d
	if w.Err != nil {
		t.Fatalf("barrier: %v", w.Err)
	}
}

// mustGet reads a record without recording an access.
func mustGet(t tester, e store.Engine, b kv.Bucket, key []byte) store.Record {
	t.Helper()
	f, _, err := e.Get(b, hashOf(key), key, nil, store.NoAccess)
	if err != nil {
		t.Fatalf("get of %s: %v", quoteBytes(key), err)
	}
	if f.ValueLen != len(f.Record.Item.Value) || f.CausalMetaLen != len(f.Record.CausalMeta) {
		t.Fatalf("get of %s: the sizes are %d and %d, of %d and %d bytes",
			quoteBytes(key), f.ValueLen, f.CausalMetaLen, len(f.Record.Item.Value), len(f.Record.CausalMeta))
	}
	return f.Record
}

// checkRecord checks that both Get and Head return r.
func checkRecord(t tester, e store.Engine, b kv.Bucket, key []byte, r store.Record) {
	t.Helper()
	if d := diffRecords(mustGet(t, e, b, key), r); d != "" {
		t.Fatalf("bucket %d, key %s: %s", b, quoteBytes(key), d)
	}
	h := mustHead(t, e, b, key)
	if h.Record.Item.Value != nil || h.Record.CausalMeta != nil ||
		h.ValueLen != len(r.Item.Value) || h.CausalMetaLen != len(r.CausalMeta) {
		t.Fatalf("bucket %d, key %s: head gives %d bytes and the sizes %d and %d, want nil, %d and %d",
			b, quoteBytes(key), h.Record.Len(), h.ValueLen, h.CausalMetaLen, len(r.Item.Value), len(r.CausalMeta))
	}
	r.Item.Value, r.CausalMeta = nil, nil
	if d := diffRecords(h.Record, r); d != "" {
		t.Fatalf("bucket %d, key %s, head: %s", b, quoteBytes(key), d)
	}
}

func mustHead(t tester, e store.Engine, b kv.Bucket, key []byte) store.ReadResult {
	t.Helper()
	f, err := e.Head(b, hashOf(key), key)
	if err != nil {
		t.Fatalf("head of %s: %v", quoteBytes(key), err)
	}
	return f
}

// diffRecords describes the first difference, or returns "".
func diffRecords(got, want store.Record) string {
	switch {
	case got.Ballot != want.Ballot:
		return fmt.Sprintf("ballot is %v, want %v", got.Ballot, want.Ballot)
	case got.Promise != want.Promise:
		return fmt.Sprintf("promise is %v, want %v", got.Promise, want.Promise)
	case got.Epoch != want.Epoch:
		return fmt.Sprintf("epoch is %d, want %d", got.Epoch, want.Epoch)
	case got.Tombstone != want.Tombstone:
		return fmt.Sprintf("tombstone is %v, want %v", got.Tombstone, want.Tombstone)
	case !bytes.Equal(got.Item.Value, want.Item.Value):
		return fmt.Sprintf("value is %s, want %s", quoteBytes(got.Item.Value), quoteBytes(want.Item.Value))
	case got.Item.Flags != want.Item.Flags:
		return fmt.Sprintf("flags are %d, want %d", got.Item.Flags, want.Item.Flags)
	case got.Item.Expiry != want.Item.Expiry:
		return fmt.Sprintf("expiry is %d, want %d", got.Item.Expiry, want.Item.Expiry)
	case got.Item.CAS != want.Item.CAS:
		return fmt.Sprintf("cas unique is %d, want %d", got.Item.CAS, want.Item.CAS)
	case got.Item.Stale != want.Item.Stale || got.Item.Won != want.Item.Won:
		return fmt.Sprintf("stale, won are %v, %v, want %v, %v",
			got.Item.Stale, got.Item.Won, want.Item.Stale, want.Item.Won)
	case !bytes.Equal(got.CausalMeta, want.CausalMeta):
		return fmt.Sprintf("causal metadata is %s, want %s", quoteBytes(got.CausalMeta), quoteBytes(want.CausalMeta))
	}
	return ""
}

// quoteBytes quotes b, truncated to 40 bytes.
func quoteBytes(b []byte) string {
	if len(b) > 40 {
		return fmt.Sprintf("%q… (%d bytes)", b[:40], len(b))
	}
	return fmt.Sprintf("%q", b)
}

func keyN(n int) []byte { return fmt.Appendf(nil, "key:%d", n) }

// Purge removes a strong record, or a corrupt one if at is 0.
func Purge(e store.Engine, b kv.Bucket, hash uint64, key []byte, at kv.Ballot) error {
	return store.PurgeOne(e, b, store.PurgeRequest{Hash: hash, Key: key, Ballot: at})
}

// PurgeEventual removes a record that has causal metadata. digest must not be 0.
func PurgeEventual(e store.Engine, b kv.Bucket, hash uint64, key []byte, at, digest kv.Ballot) error {
	return store.PurgeOne(e, b, store.PurgeRequest{Hash: hash, Key: key, Ballot: at, Digest: digest})
}
