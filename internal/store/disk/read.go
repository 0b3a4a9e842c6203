package disk

import (
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"

	"unkai"
	"unkai/internal/store"
)

// Get implements store.Engine.
func (e *Engine) Get(b unkai.Bucket, hash uint64, key, dst []byte, a store.AccessTime) (f store.ReadResult, _ []byte, err error) {
	mixed := mix(b, hash)
	s := &e.shards[shardOf(mixed)]
	start := len(dst)
	for {
		s.mu.Lock()
		if err := e.stopped(); err != nil {
			s.mu.Unlock()
			return store.ReadResult{}, dst, fmt.Errorf("reading a record: %w", err)
		}
		// The generation is read under the lock: a drop that is done was
		// counted before.
		n := name{mixed, e.gens[b].Load(), b}
		if p, t := s.pending(n, key); t != nil {
			f.Unsynced, f.Fetched, f.LastAccess = true, t.fetched, t.accessed
			if a != store.NoAccess {
				t.fetched, t.accessed = true, uint32(a)
			}
			s.hits++
			if t.purge() {
				s.mu.Unlock()
				return store.ReadResult{Unsynced: true}, dst, nil
			}
			dst = append(dst, p.recordOf(t)...)
			s.mu.Unlock()
			dst, err = e.found(&f, key, dst, start)
			return f, dst, err
		}
		if rec := e.runs.find(b, hash, key); rec != nil {
			s.hits++
			dst = append(dst, rec...)
			s.mu.Unlock()
			f.Unsynced = true
			dst, err = e.found(&f, key, dst, start)
			return f, dst, err
		}
		if slot := s.cache.find(n, key); slot >= 0 {
			t := s.cache.at(slot)
			f.Fetched, f.LastAccess = t.has(markFetched), t.accessed()
			if a != store.NoAccess {
				t.mark(markFetched|markRecent, true)
				t.setAccessed(uint32(a))
			}
			s.hits++
			dst = append(dst, t.record()...)
			s.mu.Unlock()
			if dst, err = e.found(&f, key, dst, start); err == nil {
				return f, dst, nil
			}
			// Memory was damaged; the disk may have it still.
			s.mu.Lock()
			if slot := s.cache.find(n, key); slot >= 0 {
				s.cache.remove(slot)
			}
			s.mu.Unlock()
			continue
		}
		if s.absent.has(n, key) {
			s.hits++
			s.mu.Unlock()
			return store.ReadResult{}, dst, nil
		}
		s.miss++
		version, unlikely := s.versions[versionOf(mixed)], s.lacked
		s.mu.Unlock()

		var rec store.Record
		var ok bool
		rec, dst, ok, err = e.load(b, hash, key, dst, unlikely)

		s.mu.Lock()
		// Everything applied before the versions were read was in the pebble.
		// Where one was applied since, what was found may be older, or not
		// durable: look again.
		if version != s.versions[versionOf(mixed)] || n.gen != e.gens[b].Load() {
			s.mu.Unlock()
			dst = dst[:start]
			continue
		}
		if s.lacked = err == nil && !ok; s.lacked {
			s.absent.add(n, key)
		}
		if err != nil || !ok {
			s.mu.Unlock()
			return store.ReadResult{}, dst[:start], err
		}
		if e.stopped() == nil {
			s.cache.put(n, key, dst[start:], about{
				ballot: rec.Ballot, kind: rec.Kind(), length: rec.Len(),
				accessed: uint32(a), fetched: a != store.NoAccess,
			})
		}
		s.mu.Unlock()
		dst = contents(&rec, dst, start)
		return store.ReadResult{Record: rec, ValueLen: len(rec.Item.Value), CausalMetaLen: len(rec.CausalMeta)}, dst, nil
	}
}

// Head implements store.Engine. It verifies all of the record.
func (e *Engine) Head(b unkai.Bucket, hash uint64, key []byte) (f store.ReadResult, _ error) {
	mixed := mix(b, hash)
	s := &e.shards[shardOf(mixed)]
	s.mu.Lock()
	n := name{mixed, e.gens[b].Load(), b}
	if e.stopped() == nil {
		var raw []byte
		known := true
		if p, t := s.pending(n, key); t != nil {
			f, raw = store.ReadResult{Unsynced: true, Fetched: t.fetched, LastAccess: t.accessed}, p.recordOf(t)
			if t.purge() {
				s.hits++
				s.mu.Unlock()
				return store.ReadResult{Unsynced: true}, nil
			}
		} else if rec := e.runs.find(b, hash, key); rec != nil {
			f, raw = store.ReadResult{Unsynced: true}, rec
		} else if slot := s.cache.find(n, key); slot >= 0 {
			t := s.cache.at(slot)
			f, raw = store.ReadResult{Fetched: t.has(markFetched), LastAccess: t.accessed()}, t.record()
		} else {
			known = false
		}
		if known && f.Record.Decode(key, raw) == nil {
			f.ValueLen, f.CausalMetaLen = len(f.Record.Item.Value), len(f.Record.CausalMeta)
			f.Record.Item.Value, f.Record.CausalMeta = nil, nil
			s.hits++
			s.mu.Unlock()
			return f, nil
		}
	}
	s.mu.Unlock()
	buf := e.scratch.Get().(*[]byte)
	f, raw, err := e.Get(b, hash, key, (*buf)[:0], store.NoAccess)
	f.Record.Item.Value, f.Record.CausalMeta = nil, nil
	if cap(raw) <= keepData {
		*buf = raw[:0]
	}
	e.scratch.Put(buf)
	return f, err
}

// found decodes the record at dst[start:] into f, and leaves only its value and its tail there.
func (e *Engine) found(f *store.ReadResult, key, dst []byte, start int) ([]byte, error) {
	if err := f.Record.Decode(key, dst[start:]); err != nil {
		*f = store.ReadResult{}
		return dst[:start], e.damage(key, err)
	}
	f.ValueLen, f.CausalMetaLen = len(f.Record.Item.Value), len(f.Record.CausalMeta)
	return contents(&f.Record, dst, start), nil
}

// contents moves value and tail of r, which are in dst[start:], to dst[start].
func contents(r *store.Record, dst []byte, start int) []byte {
	end := start + copy(dst[start:], r.Item.Value)
	r.Item.Value = dst[start:end:end]
	if len(r.CausalMeta) > 0 { // it is behind the value, which has not come that far
		tail := end
		end += copy(dst[tail:], r.CausalMeta)
		r.CausalMeta = dst[tail:end:end]
	}
	return dst[:end]
}

// load reads a record from the pebble and appends it, encoded, to dst, also if it
// is damaged. Where there is probably none, unlikely makes that cheap to find out.
func (e *Engine) load(b unkai.Bucket, hash uint64, key, dst []byte, unlikely bool) (store.Record, []byte, bool, error) {
	if e.loaded != nil {
		defer e.loaded()
	}
	start := len(dst)
	dst = appendRecordKey(dst, b, hash, key)
	find := e.get
	if unlikely {
		find = e.seek
	}
	dst, ok, err := find(dst, start)
	if err != nil && unlikely {
		// A record that was healed hides what is damaged underneath, but not
		// from seek, which looks everywhere.
		dst = appendRecordKey(dst[:start], b, hash, key)
		dst, ok, err = e.get(dst, start)
	}
	if err != nil {
		return store.Record{}, dst[:start], false, e.unreadable(key, err)
	}
	if !ok {
		return store.Record{}, dst[:start], false, nil
	}
	rec, err := store.DecodeRecord(key, dst[start:])
	if err != nil {
		return store.Record{}, dst, false, e.damage(key, err)
	}
	return rec, dst, true, nil
}

// get replaces the pebble key in dst[start:] by its value.
func (e *Engine) get(dst []byte, start int) ([]byte, bool, error) {
	raw, closer, err := e.db.Get(dst[start:])
	if errors.Is(err, pebble.ErrNotFound) {
		return dst, false, nil
	}
	if err != nil {
		return dst, false, err
	}
	dst = append(dst[:start], raw...)
	return dst, true, closer.Close()
}

var withFilters = pebble.IterOptions{UseL6Filters: true}

// seek does as get does. It costs more for a key that is there; but one that is
// not needs no block of the last level, where most blocks are, as get does.
func (e *Engine) seek(dst []byte, start int) ([]byte, bool, error) {
	it, err := e.db.NewIter(&withFilters)
	if err != nil {
		return dst, false, err
	}
	ok := it.SeekPrefixGE(dst[start:])
	if ok {
		dst = append(dst[:start], it.Value()...)
	}
	return dst, ok, errors.Join(it.Error(), it.Close())
}

// current is the state of the record that w would replace. The shard's lock is held; it is let
// go while the pebble is asked, or the bucket dropped.
func (e *Engine) current(s *shard, w *store.Write, mixed uint64) (name, state, error) {
	for {
		e.pass(s, w.Bucket)
		n := name{mixed, e.gens[w.Bucket].Load(), w.Bucket}
		if st, ok := s.known(n, w.Key); ok {
			return n, st, nil
		}
		if raw := e.runs.find(w.Bucket, w.Hash, w.Key); raw != nil {
			rec, err := store.DecodeRecord(w.Key, raw)
			if err != nil {
				err = e.damage(w.Key, err)
			}
			return n, stateOf(&rec), err
		}
		if s.absent.has(n, w.Key) {
			return n, state{}, nil
		}
		s.miss++
		version := s.versions[versionOf(mixed)]
		s.mu.Unlock()
		st, err := e.loadState(w)
		s.mu.Lock()
		e.pass(s, w.Bucket)
		if version == s.versions[versionOf(mixed)] && n.gen == e.gens[w.Bucket].Load() {
			return n, st, err
		}
	}
}

func (e *Engine) loadState(w *store.Write) (state, error) {
	buf := e.scratch.Get().(*[]byte)
	rec, raw, _, err := e.load(w.Bucket, w.Hash, w.Key, (*buf)[:0], w.ExpectedBallot == 0)
	st := stateOf(&rec)
	if err != nil && len(raw) > 0 && (w.ReplaceCorrupt || w.Record.Kind() == store.KindNone) {
		st.kind, st.length = store.GuessCorruptRecord(w.Key, raw)
	}
	if cap(raw) <= keepData {
		*buf = raw[:0]
	}
	e.scratch.Put(buf)
	return st, err
}
