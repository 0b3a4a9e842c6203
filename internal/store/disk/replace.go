package disk

import (
	"bytes"
	"cmp"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/disk/layout"
)

// A write is conditional, and must also update the counts and the indexes. It therefore reads the
// state of the record that it replaces (recordState), and then decides how to store the new one
// (replacement). Engine.applyWrite runs both steps under the shard's lock, but readState releases it during a
// lookup in Pebble.

// recordState is what a write needs to know about the record that it replaces.
type recordState struct {
	ballot, promise kv.Ballot
	kind            store.Kind
	hasCausalMeta   bool
	mayHaveBody     bool   // The record is split, or too corrupt to tell; see split.go
	isCached        bool   // The state comes from the record cache
	payloadLen      int    // store.Record.Len
	due             int64  // Time of the entry in the due index
	raw             []byte // The stored record if it is in memory; valid while the shard is locked
}

// decodeState returns the state of a stored record. After an error, the state is an estimate that
// keeps the counts right.
func decodeState(key, raw []byte, withBody bool) (recordState, error) {
	if len(raw) == 0 {
		return recordState{}, nil
	}
	var r store.Record
	header, body := store.CutHeader(raw)
	x, err := r.DecodeExtended(key, header)
	if err != nil {
		kind, n := store.GuessCorruptRecord(key, raw)
		return recordState{kind: kind, payloadLen: n, mayHaveBody: true}, err
	}
	state := recordState{
		kind: r.Kind(), payloadLen: r.Len() + int(x.ValueLen), due: cmp.Or(x.IndexedDue, store.DueTime(&r)),
	}
	state.mayHaveBody = x.ValueLen > 0
	if state.mayHaveBody && withBody {
		if err := layout.AttachBody(&r, x, body); err != nil {
			return state, err
		}
	}
	state.setRecord(r.Ballot, r.Promise, raw)
	return state, nil
}

func (s *recordState) setRecord(ballot, promise kv.Ballot, raw []byte) {
	s.ballot = ballot
	s.promise = promise
	s.raw = raw
	s.hasCausalMeta = store.HasCausalMeta(raw)
	s.mayHaveBody = store.IsSplit(raw)
}

// findState reads a key's state from a write buffer or the cache, and reports whether one has it.
func (s *shard) findState(id keyID, key []byte, state *recordState) bool {
	if p, entry := s.findPending(id, key); entry != nil {
		*state = recordState{kind: entry.kind, payloadLen: int(entry.payloadLen), due: entry.due}
		state.setRecord(entry.ballot, entry.promise, p.recordOf(entry))
		return true
	}
	if entry, _ := s.cache.findEntry(id, key); entry != nil {
		*state = recordState{
			kind:       entry.kind(),
			payloadLen: entry.payloadLen(),
			due:        store.PeekDueTime(key, entry.record()),
			isCached:   true,
		}
		state.setRecord(entry.ballot(), entry.promise(), entry.record())
		return true
	}
	*state = recordState{}
	return false
}

// readState reads the state of the record that w would replace. The caller holds s.mu, which
// readState releases while it reads from Pebble or waits for a drop of the bucket.
// It starts again if a write or a drop may have changed the record during that read; s.versions counts the
// applied writes by hash. mixed is the key's mixHash.
//
// It looks in the write buffers and the cache, then in the sorted runs and the negative cache, and finally in Pebble.
// A write that removes a corrupt record also reads the body, because it must fail if the record is intact.
func (e *Engine) readState(
	s *shard, w *store.Write, op writeOp, mixed uint64, state *recordState,
) (id keyID, err error) {
	for {
		e.buckets.awaitDrop(s, w.Bucket)
		id = keyID{mixed, e.buckets.dropCounts[w.Bucket].Load(), w.Bucket}
		if s.findState(id, w.Key, state) {
			if !op.removesCorrupt(w) || !lacksBody(state.raw) {
				return id, nil
			}
		} else if raw := e.mem.sortedRuns.findRecord(w.Bucket, w.Hash, w.Key); raw != nil ||
			s.absent.hasKey(id, w.Key) {
			*state, err = decodeState(w.Key, raw, false /* withBody */)
			break
		}
		s.misses++
		version := s.versions[versionSlot(mixed)]
		header := bytes.Clone(state.raw)
		s.mu.Unlock()
		*state, err = e.loadState(w, op, header)
		s.mu.Lock()
		e.buckets.awaitDrop(s, w.Bucket)
		if version == s.versions[versionSlot(mixed)] && id.dropCount == e.buckets.dropCounts[w.Bucket].Load() {
			break
		}
	}
	if err != nil {
		return id, e.health.reportReadError(w.Key, err)
	}
	return id, nil
}

// loadState reads a state from Pebble. It reads a body only to find out whether that is corrupt.
// header is nil unless the memory tier has it.
func (e *Engine) loadState(w *store.Write, op writeOp, header []byte) (recordState, error) {
	at := store.Location{Bucket: w.Bucket, Hash: w.Hash, Key: w.Key, HeadOnly: !op.removesCorrupt(w)}
	scratch := e.scratch.Get().(*[]byte)
	raw, readErr := e.db.loadStored(lookup{at, w.ExpectedBallot == 0 /* expectMiss */}, append(*scratch, header...), 0)
	defer e.releaseScratch(scratch, raw)
	state, err := decodeState(w.Key, raw, !at.HeadOnly)
	// The write removes a record that Pebble cannot read. If that record is in a blob file, its SSTable still has its
	// length, by which the write corrects the counts.
	if readErr != nil && len(raw) == 0 && op.removesCorrupt(w) {
		state.mayHaveBody = true
		if n := e.db.separatedLen(w); n > 0 {
			state.kind, state.payloadLen = store.KindItem, layout.GuessPayloadLen(n)
		}
	}
	state.raw = nil // It aliases the scratch buffer
	// A write that keeps or patches the value builds the new record from the old one, so it needs a copy.
	if op.keepsValue(w) || len(w.Patch) > 0 {
		state.raw = bytes.Clone(raw)
	}
	return state, cmp.Or(readErr, err)
}

// replacement is a record that is about to be applied, with the decisions on how to store it.
type replacement struct {
	record      store.Record      // Zero for a purge
	extension   store.Extension   // Has a ValueLen if the stored body is kept
	pendingBody []byte            // That body, if Pebble may not have it yet
	due         int64             // Time of the entry in the due index
	terms       []store.TermEntry // The secondary index entries to add
	lastAccess  uint32
	skipsCache  bool // No client has asked for the record
}

// payloadLen returns store.Record.Len, including a value that stays in the stored body.
func (n *replacement) payloadLen() int { return n.record.Len() + int(n.extension.ValueLen) }

// pendingWeight returns the write's contribution to memoryTier.pendingBytes.
func (n *replacement) pendingWeight(key []byte) int64 {
	stored := n.record.Len() + len(n.extension.Patch) + len(n.pendingBody)
	return int64(len(key) + stored + len(n.terms)*layout.TermKeySize + writeOverhead)
}

// keepValue takes the value from old. For opRewrite, it takes the whole record.
// A rewrite stores an unchanged item again in the current format.
func (n *replacement) keepValue(key []byte, op writeOp, old *recordState) error {
	var r store.Record
	header, body := store.CutHeader(old.raw)
	x, err := r.DecodeExtended(key, header)
	if err != nil {
		return err
	}
	n.record.Item.Value = r.Item.Value
	if op == opRewrite {
		n.record = r
	}
	n.extension = x
	n.extension.IndexedDue = 0 // placeDueEntry sets it again if the due index entry stays in place
	// Pebble has the body of every cached record. Any other body may not be committed yet, so the write carries it.
	if !old.isCached {
		n.pendingBody = body
	}
	return nil
}

// placeDueEntry decides on the time of the record's entry in the due index. A write that extends a
// TTL leaves the entry in place, and notes its time in the record.
// The sweeper moves the entry when it comes due, so the index changes once per TTL instead of once per write.
func (n *replacement) placeDueEntry(w *store.Write, op writeOp, old *recordState) {
	n.due = store.DueTime(&n.record)
	mayLeaveEntry := op == opReplace && !w.ReplaceCorrupt
	// The due times below MinExpiry mean "never" and "at once", and are not expiration times.
	extendsTTL := old.due >= store.MinExpiry && n.due > old.due
	if mayLeaveEntry && extendsTTL {
		n.due = old.due
		n.extension.IndexedDue = old.due
	}
}

// keepAccess gives a rewrite the access metadata of its record, and leaves a cold record out of the cache.
func (s *shard) keepAccess(id keyID, w *store.Write, next *replacement) {
	if _, entry := s.findPending(id, w.Key); entry != nil {
		w.Fetched = entry.fetched
		next.lastAccess = entry.lastAccess
		next.skipsCache = entry.skipsCache && !entry.fetched
	} else if cached, _ := s.cache.findEntry(id, w.Key); cached != nil {
		w.Fetched = cached.hasFlag(flagFetched)
		next.lastAccess = cached.lastAccess()
	} else {
		next.skipsCache = true
	}
}
