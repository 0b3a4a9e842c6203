package hostile_test

import (
	"slices"
	"sync"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/memory"
)

// disk is a memory store with a slow fsync. It holds only the run's key.
type disk struct {
	store.Engine
	run *run
	// syncScale is the scale of the fsync's duration; see run.delay.
	syncScale time.Duration
	// isLazy selects a weak sync policy, under which most writes complete without an fsync.
	isLazy bool

	mu sync.Mutex
	// durable is what a power loss keeps.
	durable contents
	// unsynced counts the fsyncs in flight. They complete in order, the last one at syncedAt.
	unsynced int
	syncedAt time.Time
	isFailed bool
	isFull   bool
}

// contents is all that a disk stores.
type contents struct {
	record    store.Record
	minBallot kv.Ballot
	watermark kv.Watermark
}

func (r *run) openDisk(c contents, n *node) *disk {
	engine := r.engines.take(r.t)
	r.check(engine.RaiseMinBallot(r.bucket, c.minBallot))
	r.check(engine.SetWatermark(r.bucket, c.watermark))
	if c.record.Kind() != store.KindNone {
		w := store.Write{Bucket: r.bucket, Hash: r.hash, Key: r.key, Record: c.record, Callback: onDone(func() {})}
		engine.Write(&w)
		r.check(w.Err)
	}
	return &disk{Engine: engine, run: r, syncScale: n.syncScale, isLazy: n.isLazy, durable: c}
}

// enginePool keeps stores for later runs, because a new one takes longer than a history.
type enginePool struct{ free, used []store.Engine }

func (p *enginePool) take(t *testing.T) store.Engine {
	if len(p.free) == 0 {
		engine, err := memory.Open(memory.Config{Buckets: buckets, LimitBytes: memory.MinLimit})
		if err != nil {
			t.Fatal(err)
		}
		p.free = append(p.free, engine)
	}
	engine := p.free[len(p.free)-1]
	p.free = p.free[:len(p.free)-1]
	p.used = append(p.used, engine)
	return engine
}

// reclaim empties the stores of a run that has ended.
func (p *enginePool) reclaim(r *run) {
	for _, engine := range p.used {
		r.check(engine.DropBucket(r.bucket))
	}
	p.free = append(p.free, p.used...)
	p.used = nil
}

func (p *enginePool) close(t *testing.T) {
	for _, engine := range append(p.free, p.used...) {
		if err := engine.Close(); err != nil {
			t.Error(err)
		}
	}
}

type onDone func()

func (f onDone) WriteDone(*store.Write) { f() }

func (d *disk) current() contents {
	r := d.run
	f, _, err := d.Engine.Get(r.bucket, r.hash, r.key, nil, store.NoAccess)
	r.check(err)
	f.Record.CausalMeta = slices.Clone(f.Record.CausalMeta)
	return contents{f.Record, d.MinBallot(r.bucket), d.Watermark(r.bucket)}
}

// fail stops the disk, and returns what the next process finds.
func (d *disk) fail(losesPower bool) contents {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.isFailed = true
	if losesPower {
		return d.durable
	}
	return d.current()
}

func (d *disk) setFull(isFull bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.isFull = isFull
}

// sync completes w once the current contents are as durable as the sync policy and w.ForceSync require.
func (d *disk) sync(w *store.Write) {
	// The operating system writes some values back. It is worst if that happens just before a delete.
	isWrittenBack := d.isLazy && w.Record.Item.Exists() && d.run.intN(2) == 0
	isSkipped := d.isLazy && !w.ForceSync && !isWrittenBack
	d.mu.Lock()
	defer d.mu.Unlock()
	synced := d.current()
	d.unsynced++
	wait := max(time.Until(d.syncedAt)+1, d.run.delay(d.syncScale))
	d.syncedAt = time.Now().Add(wait)
	time.AfterFunc(wait, func() {
		d.mu.Lock()
		d.unsynced--
		if !isSkipped {
			d.durable = synced
		}
		w.Err = d.failure()
		d.mu.Unlock()
		w.Callback.WriteDone(w)
	})
}

// failure needs d.mu.
func (d *disk) failure() error {
	if d.isFailed {
		return store.ErrFailed
	}
	return nil
}

// awaitSync makes a change durable, unless it has failed.
func (d *disk) awaitSync(err error, isForced bool) error {
	if err != nil {
		return err
	}
	done := make(chan struct{})
	w := &store.Write{ForceSync: isForced, Callback: onDone(func() { close(done) })}
	d.sync(w)
	<-done
	return w.Err
}

func (d *disk) annotate(f store.ReadResult, err error) (store.ReadResult, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f.Unsynced = d.unsynced > 0
	if d.isFailed {
		return store.ReadResult{}, store.ErrFailed
	}
	return f, err
}

func (d *disk) Get(b kv.Bucket, hash uint64, key, dst []byte, at store.AccessTime) (store.ReadResult, []byte, error) {
	f, dst, err := d.Engine.Get(b, hash, key, dst, at)
	f, err = d.annotate(f, err)
	return f, dst, err
}

func (d *disk) Head(b kv.Bucket, hash uint64, key []byte) (store.ReadResult, error) {
	return d.annotate(d.Engine.Head(b, hash, key))
}

func (d *disk) Write(w *store.Write) {
	d.mu.Lock()
	w.Err = d.failure()
	if d.isFull && !w.Record.Tombstone && !w.UseReserve {
		w.Err = store.ErrFull
	}
	d.mu.Unlock()
	if w.Err == nil {
		applied := *w
		applied.Callback = onDone(func() {})
		d.Engine.Write(&applied)
		w.Err = applied.Err
	}
	if w.Err != nil {
		w.Callback.WriteDone(w)
		return
	}
	d.sync(w)
}

func (d *disk) WriteNew(b kv.Bucket, entries []store.Entry, skipped []int, w *store.Write) []int {
	skipped = d.Engine.WriteNew(b, entries, skipped, &store.Write{Callback: onDone(func() {})})
	d.sync(w)
	return skipped
}

func (d *disk) Barrier(w *store.Write) {
	d.mu.Lock()
	isSynced := d.unsynced == 0 && (!d.isLazy || !w.ForceSync)
	w.Err = d.failure()
	d.mu.Unlock()
	if isSynced {
		w.Callback.WriteDone(w)
		return
	}
	d.sync(w)
}

func (d *disk) PurgeAll(b kv.Bucket, requests []store.PurgeRequest) {
	d.Engine.PurgeAll(b, requests)
	if err := d.awaitSync(nil, false); err != nil {
		for i := range requests {
			requests[i].Err = err
		}
	}
}

func (d *disk) RaiseMinBallot(b kv.Bucket, at kv.Ballot) error {
	return d.awaitSync(d.Engine.RaiseMinBallot(b, at), true)
}

func (d *disk) SetWatermark(b kv.Bucket, w kv.Watermark) error {
	return d.awaitSync(d.Engine.SetWatermark(b, w), true)
}

func (d *disk) DropBucket(b kv.Bucket) error { return d.awaitSync(d.Engine.DropBucket(b), false) }

func (d *disk) hasRecord() bool {
	stored := d.current().record
	return stored.Kind() != store.KindNone
}
