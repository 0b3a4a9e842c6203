package recovery

import (
	"context"
	"errors"
	"iter"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/core/disaster"
	"unkai/internal/store"
	"unkai/internal/store/memory"
)

// damagedStore has one unreadable entry in bucket 0. Without a key, the entry stands for a block.
type damagedStore struct {
	store.Engine
	key      string
	isIntact bool
	writeErr error
}

func newDamagedStore(t *testing.T, key string) *damagedStore {
	engine, err := memory.Open(memory.Config{Buckets: 16})
	must(t, err)
	t.Cleanup(func() { _ = engine.Close() })
	return &damagedStore{Engine: engine, key: key}
}

func (e *damagedStore) Scan(b unkai.Bucket) iter.Seq2[store.Entry, error] {
	if b != 0 || e.isIntact {
		return e.Engine.Scan(b)
	}
	return func(yield func(store.Entry, error) bool) { yield(store.Entry{Key: []byte(e.key)}, store.ErrCorrupt) }
}

func (e *damagedStore) Write(w *store.Write) {
	w.Err, e.isIntact = e.writeErr, e.writeErr == nil
	w.Callback.WriteDone(w)
}

// newRecoveringNode returns a node that has accepted a request, and that lacks the space to copy its store.
func newRecoveringNode(t *testing.T) *Participant {
	p := newParticipant(t, 1, newTopology(t))
	p.cfg.OnPhase = func(string) {}
	p.cfg.MeasureSpace = func() *Space { return &Space{CopyShortfall: 1000} }
	p.Records = &RecordServer{self: 1}
	p.pending = &disaster.Request{Buckets: 16}
	must(t, p.cfg.Journal.update(func(s *state) bool {
		s.setRequest(p.pending)
		return true
	}))
	return p
}

// Only an unreadable block needs a copy of the store. A node must report that need, and wait for the space before it
// changes anything.
func TestOnlyUnreadableBlockNeedsSpaceForCopy(t *testing.T) {
	for key, needsCopy := range map[string]bool{"": true, "key": false} {
		synctest.Test(t, func(t *testing.T) {
			p, engine := newRecoveringNode(t), newDamagedStore(t, key)
			var status StoreStatus
			status.Corrupt.Add(0)
			p.Records.Serve(engine, 16, 0)
			if space := p.measureSpace(status); (space.CopyShortfall > 0) != needsCopy {
				t.Errorf("key %q: reports %+v", key, space)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			_, scan, err := p.removeCorruption(ctx, nil, engine, []unkai.Bucket{0})
			hasStarted := p.cfg.Journal.load().Corrupt.Has(0)
			if errors.Is(err, context.DeadlineExceeded) != needsCopy || hasStarted == needsCopy {
				t.Errorf("key %q: got %v, and started is %t", key, err, hasStarted)
			}
			if !needsCopy && (err != nil || len(scan.corrupt) > 0 || scan.buckets == nil) {
				t.Errorf("key %q: got %+v, %v", key, scan, err)
			}
		})
	}
}

func TestFailedRemovalOfCorruptRecordIsReported(t *testing.T) {
	engine := newDamagedStore(t, "key")
	engine.writeErr = errors.New("input/output error")
	_, err := newRecoveringNode(t).clearAndRescan(t.Context(), engine, []unkai.Bucket{0})
	if !errors.Is(err, engine.writeErr) {
		t.Errorf("got %v", err)
	}
}

func TestAdviceToCancelEndsWithInventory(t *testing.T) {
	for bits := range 4 {
		isCancellable, hasInventory := bits&1 != 0, bits&2 != 0
		synctest.Test(t, func(t *testing.T) {
			p := newRecoveringNode(t)
			p.pending.Cancellable = isCancellable
			if hasInventory {
				must(t, p.cfg.Journal.advance(p.pending, func(s *state) { s.Inventory = new(disaster.Inventory) }))
			}
			time.AfterFunc(time.Second, func() {
				if step := p.ownObstacle.Load(); (step.Command != "") != (isCancellable && !hasInventory) {
					t.Errorf("case %02b: the advice is %+v", bits, step)
				}
			})
			must(t, p.PauseForSpace(t.Context(), "more", 2*time.Second))
		})
	}
}

func TestRecordServerReportsFullStoreAndCancellation(t *testing.T) {
	engine, server := newDamagedStore(t, "key"), &RecordServer{self: 1}
	server.Serve(engine, 16, 5)
	entry := store.Entry{Key: []byte("key"), Record: store.Record{Ballot: 1, Promise: 1, Epoch: 1, Tombstone: true}}
	write := message{action: actionWrite, requestID: 5, entries: appendEntry(nil, &entry)}
	for _, engine.writeErr = range []error{nil, store.ErrFull, errors.New("input/output error")} {
		_, err := server.call(t.Context(), 1, write)
		advisesSpace := err != nil && strings.Contains(err.Error(), "free disk space")
		if !errors.Is(err, engine.writeErr) || advisesSpace != errors.Is(engine.writeErr, store.ErrFull) {
			t.Errorf("the write returns %v: got %v", engine.writeErr, err)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := server.call(ctx, 1, message{action: actionRead, requestID: 5}); !errors.Is(err, context.Canceled) {
		t.Errorf("a canceled call to the node itself returned %v", err)
	}
}
