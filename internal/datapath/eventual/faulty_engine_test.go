package eventual

import (
	"cmp"
	"errors"
	"iter"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/memory"
)

var errInjected = errors.New("injected failure")

// faultyEngine is a store with the faults of a disk.
type faultyEngine struct {
	*memory.Engine
	diskFaults
}

// diskFaults describes how a faultyEngine behaves. The zero value has no fault.
type diskFaults struct {
	// onCall runs before each call of the method named call. That call fails if it returns an error.
	call   string
	onCall func() error
	// isCorrupt makes all records unreadable, until a write replaces one.
	isCorrupt  bool
	isUnsynced bool // Reads must wait for a barrier
	// A write or a barrier completes after syncDelay, with syncErr.
	syncDelay time.Duration
	syncErr   error
}

// failing returns the faults of a store in which one method fails.
func failing(call string, err error) diskFaults {
	return diskFaults{call: call, onCall: func() error { return err }}
}

func (e *faultyEngine) begin(call string) error {
	if call == e.call {
		return e.onCall()
	}
	return nil
}

func (e *faultyEngine) Get(
	b kv.Bucket, hash uint64, key, dst []byte, a store.AccessTime,
) (store.ReadResult, []byte, error) {
	if err := e.begin("Get"); err != nil || e.isCorrupt {
		return store.ReadResult{}, dst, cmp.Or[error](err, store.ErrCorrupt)
	}
	f, dst, err := e.Engine.Get(b, hash, key, dst, a)
	f.Unsynced = e.isUnsynced
	return f, dst, err
}

func (e *faultyEngine) Write(w *store.Write) {
	if w.Err = e.begin("Write"); w.Err != nil {
		w.Callback.WriteDone(w)
		return
	}
	if w.ReplaceCorrupt {
		old, _ := e.Head(w.Bucket, w.Hash, w.Key) // An error makes the write fail
		w.ExpectedBallot, w.ExpectedPromise = old.Record.Ballot, old.Record.Promise
		w.ReplaceCorrupt, e.isCorrupt = false, false
	}
	e.Engine.Write(e.withSync(w))
}

func (e *faultyEngine) Barrier(w *store.Write) { e.Engine.Barrier(e.withSync(w)) }

type writeCallbackFunc func(*store.Write)

func (f writeCallbackFunc) WriteDone(w *store.Write) { f(w) }

// withSync returns a write that completes w as syncDelay and syncErr require.
func (e *faultyEngine) withSync(w *store.Write) *store.Write {
	delay, syncErr := e.syncDelay, e.syncErr
	if delay == 0 && syncErr == nil {
		return w
	}
	applied := *w
	applied.Callback = writeCallbackFunc(func(applied *store.Write) {
		complete := func() {
			w.Err = cmp.Or(applied.Err, syncErr)
			w.Callback.WriteDone(w)
		}
		if delay == 0 {
			complete()
		} else {
			time.AfterFunc(delay, complete)
		}
	})
	return &applied
}

func (e *faultyEngine) Scan(b kv.Bucket) iter.Seq2[store.Entry, error] {
	return func(yield func(store.Entry, error) bool) {
		for entry, err := range e.Engine.Scan(b) {
			if e.isCorrupt {
				err = store.ErrCorrupt
			}
			if !yield(entry, cmp.Or(e.begin("Scan"), err)) {
				return
			}
		}
	}
}

// purgeCorrupt removes a record that only seems corrupt.
func (e *faultyEngine) purgeCorrupt(b kv.Bucket, r store.PurgeRequest) error {
	old, err := e.Head(b, r.Hash, r.Key)
	if err := cmp.Or(e.begin("Purge"), err); err != nil {
		return err
	}
	r.Ballot, r.Digest = old.Record.Ballot, old.Record.Promise
	return store.PurgeOne(e.Engine, b, r)
}

func (e *faultyEngine) PurgeAll(b kv.Bucket, requests []store.PurgeRequest) {
	if len(requests) == 1 && requests[0].Ballot == 0 {
		requests[0].Err = e.purgeCorrupt(b, requests[0])
		return
	}
	if err := e.begin("PurgeAll"); err != nil {
		requests[0].Err = err
		return
	}
	e.Engine.PurgeAll(b, requests)
}

func (e *faultyEngine) SetWatermark(b kv.Bucket, w kv.Watermark) error {
	if err := e.begin("SetWatermark"); err != nil {
		return err
	}
	return e.Engine.SetWatermark(b, w)
}

// Close leaves the store to the test's cleanup.
func (e *faultyEngine) Close() error { return e.begin("Close") }
