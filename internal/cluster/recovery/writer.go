package recovery

import (
	"cmp"

	"unkai/internal/store"
)

// maxWrites limits the writes of one writer that wait for an fsync. Concurrent writes share an fsync, but
// each stays in memory until then.
// At the limit, start waits for one write to finish.
const maxWrites = 1024

// writer lets many writes share an fsync, and keeps the first error. A recovery uses it to write records
// directly to the engine. The writes may use part of the space that a full store keeps for deletes. One
// goroutine calls start and finish.
type writer struct {
	engine   store.Engine
	results  chan error // Has room for every write in flight, so WriteDone never blocks
	inFlight int
	err      error
}

func newWriter(engine store.Engine) *writer {
	return &writer{engine: engine, results: make(chan error, maxWrites)}
}

func (w *writer) start(write *store.Write) {
	if w.inFlight == maxWrites {
		w.awaitOne()
	}
	w.inFlight++
	write.Callback, write.UseReserve = w, true
	w.engine.Write(write)
}

// WriteDone implements store.WriteCallback.
func (w *writer) WriteDone(write *store.Write) { w.results <- write.Err }

func (w *writer) awaitOne() {
	w.err = cmp.Or(w.err, <-w.results)
	w.inFlight--
}

// finish waits until all writes are durable or have failed.
func (w *writer) finish() error {
	for w.inFlight > 0 {
		w.awaitOne()
	}
	return w.err
}
