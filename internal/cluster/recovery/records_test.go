package recovery

import (
	"context"
	"errors"
	"iter"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/purge"
	"unkai/internal/store"
)

// Only the survivors of the current request may read or write a store. A rejected request changes nothing.
func TestRecordServerRejectsOtherRequests(t *testing.T) {
	const closed, notOpen = -1, "not open for this request"
	entry := appendEntry(nil, &store.Entry{Key: []byte("key"), Record: tombstone(1, 1)})
	for name, c := range map[string]struct {
		openFor int
		req     message
		wantErr string
	}{
		"closed":               {closed, message{action: actionVerify}, notOpen},
		"verify":               {0, message{action: actionVerify}, ""},
		"read outside":         {0, message{action: actionRead}, notOpen},
		"write outside":        {0, message{action: actionWrite, entries: entry}, notOpen},
		"verify during":        {5, message{action: actionVerify}, notOpen},
		"write of another":     {5, message{action: actionWrite, requestID: 7, entries: entry}, notOpen},
		"read the last bucket": {5, message{action: actionRead, requestID: 5, bucket: numBuckets - 1}, ""},
		"read an invalid one":  {5, message{action: actionRead, requestID: 5, bucket: numBuckets}, "invalid bucket"},
		"write truncated entry": {
			5, message{action: actionWrite, requestID: 5, entries: append(entry, 1)}, "not well formed",
		},
	} {
		t.Run(name, func(t *testing.T) {
			n, engine := newNode(t, 1, nil, state{}).addPeers(2), newEngine(t)
			if c.openFor != closed {
				n.Records.Serve(engine, numBuckets, uint64(c.openFor))
				n.peers[2].records.Serve(engine, numBuckets, uint64(c.openFor))
			}
			c.req.bounds.MinBallot = 9
			for id := range kv.NodeID(2) {
				_, err := n.Records.call(t.Context(), id+1, c.req)
				checkError(t, err, c.wantErr)
			}
			if _, err := n.Records.handle(2, append(c.req.encode(), 0)); err == nil {
				t.Error("a request with trailing bytes was accepted")
			}
			if engine.Stats().Tombstones > 0 || store.ReadBounds(engine, 0) != (purge.Bounds{}) {
				t.Error("the store has changed")
			}
		})
	}
}

func TestRecordServerReportsFullStoreAndCancellation(t *testing.T) {
	engine, server := newDamagedStore(t), &RecordServer{self: 1}
	server.Serve(engine, numBuckets, 5)
	entry := store.Entry{Key: []byte("key"), Record: tombstone(1, 1)}
	write := message{action: actionWrite, requestID: 5, entries: appendEntry(nil, &entry)}
	for _, want := range []error{nil, store.ErrFull, errInjected} {
		engine.writeErrs = []error{want}
		_, err := server.call(t.Context(), 1, write)
		advisesSpace := err != nil && strings.Contains(err.Error(), "free disk space")
		if !errors.Is(err, want) || advisesSpace != errors.Is(want, store.ErrFull) {
			t.Errorf("the write returns %v: got %v", want, err)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := server.call(ctx, 1, message{action: actionRead, requestID: 5}); !errors.Is(err, context.Canceled) {
		t.Errorf("a canceled call to the node itself returned %v", err)
	}
}

// largeBucket has a record of 1 MiB for each hash from 1 to 40. It takes a second to read each.
type largeBucket struct {
	store.Engine
	corrupt uint64 // The hash of an unreadable record, or 0
}

var largeValue = make([]byte, 1<<20)

func (s largeBucket) ScanRanges(_ kv.Bucket, ranges []store.HashRange) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		for hash := max(ranges[0].First, 1); hash <= 40; hash++ {
			time.Sleep(time.Second)
			var err error
			if hash == s.corrupt {
				err = store.ErrCorrupt
			}
			record := store.Record{Ballot: 1, Item: kv.Item{Value: largeValue}}
			if !yield(store.Entry{Hash: hash, Record: record}, err) {
				return
			}
		}
	}
}

// A verification reads every record of a bucket in several requests, and transfers none.
func TestVerificationFindsEachCorruptRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNode(t, 1, nil, state{}).addPeers(2)
		n.peers[2].records.Serve(largeBucket{}, numBuckets, 0)
		page, err := n.Records.call(t.Context(), 2, message{action: actionVerify})
		if err != nil || page.hash == math.MaxUint64 || len(page.entries) > 0 {
			t.Fatalf("the first page ends at %d with %d bytes: %v", page.hash, len(page.entries), err)
		}
		for corrupt := range uint64(41) {
			n.peers[2].records.Serve(largeBucket{corrupt: corrupt}, numBuckets, 0)
			if err := n.Records.verifyBucket(t.Context(), 2, 0); (err == nil) != (corrupt == 0) {
				t.Errorf("record %d is corrupt: got %v", corrupt, err)
			}
		}
	})
}

// After Close, the node can close its engine.
func TestRecordServerCloseWaitsForRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, start := newNode(t, 1, nil, state{}).addPeers(2), time.Now()
		n.peers[2].records.Serve(largeBucket{corrupt: 3}, numBuckets, 0)
		go func() { _ = n.Records.verifyBucket(t.Context(), 2, 0) }() // It fails after three records.
		synctest.Wait()
		n.peers[2].records.Close()
		if time.Since(start) != 3*time.Second {
			t.Errorf("Close returned after %v", time.Since(start))
		}
	})
}

// slowWrites completes each write after a second, with the error in the write.
type slowWrites struct{ store.Engine }

func (slowWrites) Write(w *store.Write) {
	time.AfterFunc(time.Second, func() { w.Callback.WriteDone(w) })
}

// Up to maxWrites writes share an fsync. The writer waits for all of them, and keeps the first error.
func TestWriterLimitsPendingWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, start := newWriter(slowWrites{}), time.Now()
		w.start(&store.Write{Err: errInjected})
		for range maxWrites {
			w.start(new(store.Write))
		}
		started := time.Since(start)
		if err := w.finish(); !errors.Is(err, errInjected) || started != time.Second || time.Since(start) != 2*started {
			t.Errorf("the last write started after %v, and all ended after %v with %v", started, time.Since(start), err)
		}
	})
}
