package repair_test

import (
	"bytes"
	"errors"
	"iter"
	"slices"
	"strings"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/merkle"
	"unkai/internal/core/wire"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/replication/repair"
	"unkai/internal/store"
)

// request returns a request about bucket 0 in its current epoch.
func (c *cluster) request(kind bucketrpc.Kind, body ...[]byte) []byte {
	return append(bucketrpc.NewRequest(kind, 0, c.View().Route(0).Epoch), slices.Concat(body...)...)
}

// list encodes a list of elements.
func list(elements ...[]byte) []byte {
	return append(wire.AppendU32(nil, uint32(len(elements))), slices.Concat(elements...)...)
}

// rootNode encodes a level and a list of tree nodes that has only the first node.
func rootNode(level byte) []byte { return append([]byte{level}, list(make([]byte, 4))...) }

func (c *cluster) recordRef(key string, b kv.Ballot) []byte {
	return wire.AppendKey(wire.AppendU64(wire.AppendU64(nil, c.NewCall(key).Hash), uint64(b)), []byte(key))
}

func (c *cluster) entry(key string, b kv.Ballot) []byte {
	record := store.Record{Ballot: b, Epoch: 1, Item: kv.Item{Value: []byte("v"), CAS: uint64(b)}}
	return repair.AppendEntry(nil, c.NewCall(key).Hash, []byte(key), record)
}

// Each handler rejects a malformed request, and serves only a current replica's epoch. It returns an error if its
// store fails, because the caller relies on the response.
func TestHandlersCheckRequestAndStore(t *testing.T) {
	f, wrap := newFaults()
	c, n := newLedCluster(t, wrap)
	c.RebuildTrees(t)
	key := c.keysIn(0, "key", 1)[0]
	c.store(t, key, "", 5, 1)
	n.EnsureReplicated = func([][]byte) error {
		if f.hit("Round", 1) {
			return errInjected
		}
		return nil
	}
	ref := c.recordRef(key, 5)
	tombstone := slices.Concat(ref[:16], wire.AppendU32(nil, 1), ref[16:])
	handlers := []struct {
		kind  bucketrpc.Kind
		body  []byte
		needs []string
	}{
		{bucketrpc.MsgDigests, rootNode(0), nil},
		{bucketrpc.MsgListVersions, rootNode(0), []string{"Scan", "Sync"}},
		{bucketrpc.MsgFetchRecords, list(ref), []string{"Get"}},
		{bucketrpc.MsgReplicate, list(wire.AppendKey(nil, []byte(key))), []string{"Round"}},
		{bucketrpc.MsgCanPurge, list(tombstone), []string{"Sync"}},
		{bucketrpc.MsgPurge, list(tombstone), []string{"Purge"}},
		{bucketrpc.MsgInstall, list(c.entry(key, 9)), nil},
	}
	for _, h := range handlers {
		request := c.request(h.kind, h.body)
		for i := range request {
			if _, err := c.Dispatch(1, request[:i]); !errors.Is(err, wire.ErrMalformed) {
				t.Errorf("kind %d, truncated to %d bytes: got error %v", h.kind, i, err)
			}
		}
		if _, err := c.Dispatch(1, c.request(h.kind, h.body, []byte{0})); !errors.Is(err, wire.ErrMalformed) {
			t.Errorf("kind %d with an extra byte: got error %v", h.kind, err)
		}
		for _, op := range h.needs {
			f.arm(call{op + " on node 1", 1})
			if _, err := c.Dispatch(1, request); !errors.Is(err, errInjected) {
				t.Errorf("kind %d after a failed %s: got error %v", h.kind, op, err)
			}
		}
		f.arm(call{})
		if _, err := bucketrpc.CheckResponse(c.Dispatch(1, request)); err != nil {
			t.Errorf("kind %d: %v", h.kind, err)
		}
	}
	oldEpoch := c.View().Route(0).Epoch
	c.setReplicas(t, 2, 3)
	for _, h := range handlers {
		for to, request := range map[kv.NodeID][]byte{
			1: c.request(h.kind, h.body),
			2: append(bucketrpc.NewRequest(h.kind, 0, oldEpoch), h.body...),
		} {
			if got, err := c.Dispatch(to, request); err != nil || bucketrpc.Status(got[0]) != bucketrpc.StatusFenced {
				t.Errorf("kind %d on node %v: got %x, %v, want StatusFenced", h.kind, to, got, err)
			}
		}
	}
}

func TestRootsRequest(t *testing.T) {
	const rootLen = 14
	c, n := newLedCluster(t)
	if err := n.Local.Trees.RebuildTree(t.Context(), 15); err != nil {
		t.Fatal(err)
	}
	epoch := c.View().Route(0).Epoch
	ref := func(b kv.Bucket, e kv.Epoch) []byte { return bucketrpc.AppendBucketRef(nil, b, e) }
	dispatch := func(refs ...[]byte) ([]byte, error) {
		return c.Dispatch(1, append([]byte{byte(bucketrpc.MsgRoots)}, slices.Concat(refs...)...))
	}
	got, err := dispatch(ref(15, epoch), ref(15, epoch-1), ref(14, epoch))
	if err != nil || len(got) != 3*rootLen {
		t.Fatalf("got %x, %v", got, err)
	}
	for i, want := range []bucketrpc.Status{bucketrpc.StatusOK, bucketrpc.StatusFenced, bucketrpc.StatusUnknown} {
		if status := bucketrpc.Status(got[i*rootLen]); status != want {
			t.Errorf("entry %d has status %d, want %d", i, status, want)
		}
	}
	longest := bytes.Repeat(ref(0, epoch), bucketrpc.MaxBuckets)
	if _, err := dispatch(longest); err != nil {
		t.Errorf("the longest request: %v", err)
	}
	for name, refs := range map[string][][]byte{
		"too long":       {longest, ref(0, epoch)},
		"no such bucket": {ref(16, epoch)},
		"truncated":      {ref(0, epoch)[:5]},
	} {
		if _, err := dispatch(refs...); !errors.Is(err, wire.ErrMalformed) {
			t.Errorf("%s: got error %v", name, err)
		}
	}
}

func TestDigestsRequestChecksLevel(t *testing.T) {
	c, _ := newLedCluster(t)
	c.RebuildTrees(t)
	for level, want := range map[byte]error{
		merkle.MinDepth:     nil,
		merkle.MaxDepth:     bucketrpc.ErrReplicaNotReady,
		merkle.MaxDepth + 1: wire.ErrMalformed,
	} {
		_, err := bucketrpc.CheckResponse(c.Dispatch(1, c.request(bucketrpc.MsgDigests, rootNode(level))))
		if !errors.Is(err, want) {
			t.Errorf("level %d: got error %v, want %v", level, err, want)
		}
	}
}

func TestInstallRequestChecksEntries(t *testing.T) {
	c, _ := newLedCluster(t)
	keyOfLen := func(n int) string { // The suffix has one or two digits
		keys := append(c.keysIn(0, strings.Repeat("k", n-1), 3), c.keysIn(0, strings.Repeat("k", n-2), 3)...)
		return keys[slices.IndexFunc(keys, func(key string) bool { return len(key) == n })]
	}
	key := c.keysIn(0, "key", 1)[0]
	flipByte := func(i int) []byte {
		entry := c.entry(key, 5)
		entry[(i+len(entry))%len(entry)] ^= 1
		return entry
	}
	install := func(b kv.Bucket, entry []byte) error {
		header := bucketrpc.NewRequest(bucketrpc.MsgInstall, b, c.View().Route(b).Epoch)
		_, err := c.Dispatch(1, append(header, list(entry)...))
		return err
	}
	for name, tc := range map[string]struct {
		entry []byte
		want  error
	}{
		"longest key":    {c.entry(keyOfLen(kv.MaxKeyLen), 5), nil},
		"key too long":   {c.entry(keyOfLen(kv.MaxKeyLen+1), 5), wire.ErrMalformed},
		"other bucket":   {c.entry(c.keysIn(1, "key", 1)[0], 5), wire.ErrMalformed},
		"wrong hash":     {flipByte(0), wire.ErrMalformed},
		"wrong checksum": {flipByte(-1), store.ErrCorrupt},
	} {
		if err := install(0, tc.entry); !errors.Is(err, tc.want) {
			t.Errorf("%s: got error %v, want %v", name, err, tc.want)
		}
	}
	if err := install(c.NewCall("").Bucket, c.entry("", 5)); !errors.Is(err, wire.ErrMalformed) {
		t.Errorf("empty key: got error %v", err)
	}
}

// listingEngine yields tombstones whose versions take listBytes in a response, and counts them.
type listingEngine struct {
	store.Engine
	listBytes, yielded int
}

func (e *listingEngine) ScanRanges(kv.Bucket, []store.HashRange) iter.Seq2[store.Entry, error] {
	const headerLen, versionLen = 13, 22
	return func(yield func(store.Entry, error) bool) {
		key := make([]byte, kv.MaxKeyLen)
		for left := e.listBytes - headerLen; left > 0; left -= versionLen + len(key) {
			key = key[:min(len(key), left-versionLen)]
			e.yielded++
			if !yield(store.Entry{Key: key, Record: store.Record{Ballot: 1, Tombstone: true}}, nil) {
				return
			}
		}
	}
}

// The caller treats a key that a list omits as absent, so a list must never be cut off.
func TestVersionListIsCompleteOrTooLarge(t *testing.T) {
	c, n := newLedCluster(t, func(e store.Engine) store.Engine { return &listingEngine{Engine: e} })
	engine := n.Engine.(*listingEngine)
	for size, want := range map[int]error{repair.MaxListBytes - 1: nil, repair.MaxListBytes: bucketrpc.ErrTooLarge} {
		engine.listBytes, engine.yielded = size, 0
		in, err := bucketrpc.CheckResponse(c.Dispatch(1, c.request(bucketrpc.MsgListVersions, rootNode(0))))
		if !errors.Is(err, want) {
			t.Fatalf("%d bytes: got error %v, want %v", size, err, want)
		}
		if err == nil && (in.U64() != 0 || int(in.U32()) != engine.yielded) {
			t.Errorf("%d bytes: the list does not have all %d versions", size, engine.yielded)
		}
	}
}

// A fetch omits the records that have changed or are corrupt, and returns the others.
func TestFetchRequestOmitsUnusableRecords(t *testing.T) {
	h := newCorruptCluster(t, 3, 1)
	keys := h.keysIn(0, "key", 3)
	for _, key := range keys {
		h.store(t, key, "v", 5, 1)
	}
	h.corruptKeys(keys[0])
	wanted := list(h.recordRef(keys[0], 5), h.recordRef(keys[1], 4), h.recordRef(keys[2], 5))
	in, err := bucketrpc.CheckResponse(h.Dispatch(1, h.request(bucketrpc.MsgFetchRecords, wanted)))
	if err != nil || in.U32() != 1 || in.U64() != h.NewCall(keys[2]).Hash {
		t.Errorf("the response does not have just the last record; error %v", err)
	}
}
