package replica

import (
	"errors"

	"unkai/internal/core/causal"
	"unkai/internal/core/errcode"
	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
	"unkai/internal/store"
)

// This file encodes the fields of a Call for Remote and Server. Nodes of different releases
// exchange these messages, so the order of fields and flags is fixed.
//
// [Call] documents the fields. A watermark is encoded like a ballot.

// msgType is the first byte of a request. In the formats below, numbers are field sizes in bytes,
// and integers are little-endian.
//
// Request:
//
//	1 type, 4 epoch, 2 bucket, 8 hash, 1 flags, 4 access time, 1 key length, key
//	flagValueOf adds: 8 ballot, 4 epoch
//	Prepare adds: 8 ballot
//	Accept adds:  8 ballot, 8 next ballot, item
//	Merge adds:   1 reason, 8 watermark, record
//
// Response:
//
//	1 status, 4 epoch, 8 highest ballot, 1 flags
//	flagHold puts Call.Hold in place of the epoch
//	Failed or Unknown adds: error text
//	OK to Fetch adds: 4 access time, 8 watermark, record (if any)
//	OK to Read or Prepare adds:
//	  4 access time, 4 value size, 8 ballot, 8 promise, 4 record epoch
//	  Prepare only: 8 minimum ballot
//	  item
//
// An item is 1 flags, 8 CAS unique, 4 client flags, 8 expiration time, and the value. A record uses
// the store's encoding. Both extend to the end of the message.
type msgType uint8

const (
	msgRead msgType = 1 + iota
	msgPrepare
	msgAccept
	msgMerge
	msgFetch
	msgMany // See many.go
)

func (m msgType) isWrite() bool { return m == msgPrepare || m == msgAccept || m == msgMerge }

func (m msgType) isPaxosPhase() bool { return m == msgPrepare || m == msgAccept }

// flagRelaxed shares a byte with the MergeReason.
const flagRelaxed = 0x80

// The flags of a request or a response.
const (
	flagNoValue = 1 << iota
	flagFetched
	flagTombstone
	flagFull     // The error is store.ErrFull
	flagHold     // Only in a response with the status OK
	flagReserved // See Call.Reserved
	flagCorrupt  // The error is store.ErrCorrupt
	// flagValueOf means that Call.ValueOf follows, or that the error is ErrValueMissing.
	flagValueOf

	// flagNewKey is Call.IsNewKey. It occurs only in requests.
	flagNewKey = flagTombstone
)

// The flags of an item.
const (
	itemExists  = 1 << iota
	itemStale   // The value was invalidated (memcached's meta protocol)
	itemWon     // A client has won the right to recache the item
	itemPatched // Call.Patch takes the place of the value
)

func appendRequest(dst []byte, msg msgType, c *Call) []byte {
	// A field that the message does not use may be stale from an earlier use of the call.
	flags := wire.FlagIf(c.NoValue && msg != msgAccept, flagNoValue) |
		wire.FlagIf(c.Fetched && msg == msgAccept, flagFetched) |
		wire.FlagIf(c.Reserved && msg.isPaxosPhase(), flagReserved) |
		wire.FlagIf(c.IsNewKey && msg.isPaxosPhase(), flagNewKey) |
		wire.FlagIf(!c.ValueOf.IsZero() && msg != msgFetch, flagValueOf)
	access := uint32(c.Access)
	if msg == msgAccept {
		access = c.Accessed
	}
	dst = append(dst, byte(msg))
	dst = wire.AppendU32(dst, uint32(c.Epoch))
	dst = wire.AppendU16(dst, uint16(c.Bucket))
	dst = wire.AppendU64(dst, c.Hash)
	dst = append(dst, flags)
	dst = wire.AppendU32(dst, access)
	dst = wire.AppendKey(dst, c.Key)
	if flags&flagValueOf != 0 {
		dst = wire.AppendU64(dst, uint64(c.ValueOf.Ballot))
		dst = wire.AppendU32(dst, uint32(c.ValueOf.Epoch))
	}
	switch msg {
	case msgRead, msgFetch:
		return dst
	case msgMerge:
		reason := byte(c.Causal.Reason) | wire.FlagIf(c.Causal.Relaxed, flagRelaxed)
		dst = appendWatermark(append(dst, reason), c.Causal.Watermark)
		return store.AppendRecord(dst, c.Key, &c.Causal.Record)
	default:
	}
	dst = wire.AppendU64(dst, uint64(c.Ballot))
	if msg == msgPrepare {
		return dst
	}
	dst = wire.AppendU64(dst, uint64(c.NextBallot))
	return appendItem(dst, &c.Item, c.Patch)
}

func appendItem(dst []byte, it *kv.Item, patch []byte) []byte {
	flags := wire.FlagIf(it.Exists(), itemExists) | wire.FlagIf(it.Stale, itemStale) | wire.FlagIf(it.Won, itemWon)
	value := it.Value
	if len(patch) > 0 {
		flags |= itemPatched
		value = patch
	}
	dst = append(dst, flags)
	dst = wire.AppendU64(dst, it.CAS)
	dst = wire.AppendU32(dst, it.Flags)
	dst = wire.AppendU64(dst, uint64(it.Expiry))
	return append(dst, value...)
}

// readItem decodes an item from the rest of the message. Its value aliases the message.
func readItem(r *wire.Reader) (it kv.Item, patch []byte) {
	flags := r.U8()
	it.CAS = r.U64()
	it.Flags = r.U32()
	it.Expiry = int64(r.U64())
	it.Stale = flags&itemStale != 0
	it.Won = flags&itemWon != 0
	it.Value = r.Rest()
	exists := flags&itemExists != 0
	if exists != it.Exists() || (!exists && len(it.Value) > 0) {
		r.Fail()
	}
	if len(it.Value) == 0 {
		it.Value = nil
	}
	if flags&itemPatched != 0 {
		patch, it.Value = it.Value, nil
	}
	return it, patch
}

// readRequest decodes a request into c. The key and value alias b.
func readRequest(b []byte, c *Call) (msgType, error) {
	r := wire.NewReader(b)
	msg := msgType(r.U8())
	c.Epoch = kv.Epoch(r.U32())
	c.Bucket = kv.Bucket(r.U16())
	c.Hash = r.U64()
	flags := r.U8()
	c.NoValue = msg != msgAccept && flags&flagNoValue != 0
	c.Fetched = msg == msgAccept && flags&flagFetched != 0
	c.Reserved = msg.isPaxosPhase() && flags&flagReserved != 0
	c.IsNewKey = msg.isPaxosPhase() && flags&flagNewKey != 0
	access := r.U32()
	c.Key = r.Key()
	c.Access = store.NoAccess
	c.Accessed = 0
	c.ValueOf = Version{}
	c.Patch = nil
	if flags&flagValueOf != 0 && msg != msgFetch {
		c.ValueOf = Version{kv.Ballot(r.U64()), kv.Epoch(r.U32())}
		if c.ValueOf.IsZero() {
			r.Fail()
		}
	}
	var ballot, next kv.Ballot
	switch msg {
	case msgRead, msgFetch:
		c.Access = store.AccessTime(access)
	case msgMerge:
		reason := r.U8()
		c.Causal = &CausalArgs{
			Reason:    causal.MergeReason(reason &^ flagRelaxed),
			Relaxed:   reason&flagRelaxed != 0,
			Watermark: readWatermark(r),
		}
		if c.Causal.Reason > causal.MergeRepair {
			r.Fail()
		}
		if !r.Failed() {
			return msg, readCausalRecord(r.Rest(), c.Key, &c.Causal.Record)
		}
	case msgPrepare:
		ballot = kv.Ballot(r.U64())
	case msgAccept:
		c.Accessed = access
		ballot = kv.Ballot(r.U64())
		next = kv.Ballot(r.U64())
		c.Item, c.Patch = readItem(r)
		if len(c.Patch) > 0 && c.ValueOf.IsZero() {
			r.Fail()
		}
	default:
		r.Fail()
	}
	hasValidKey := len(c.Key) > 0 && len(c.Key) <= kv.MaxKeyLen
	lacksBallot := msg.isPaxosPhase() && ballot == 0
	if r.Finish() != nil || !hasValidKey || lacksBallot {
		return 0, wire.ErrMalformed
	}
	if err := ValidateBallot(max(ballot, next)); err != nil {
		return 0, err
	}
	c.Ballot, c.NextBallot = ballot, next
	return msg, nil
}

// maxErrorText limits the error text in a response, in bytes.
// A longer text is truncated, because each call of a msgMany can carry one.
const maxErrorText = 200

// appendResponse encodes the result of c. Only a successful read, prepare or fetch includes a
// record.
func appendResponse(dst []byte, msg msgType, c *Call) []byte {
	dst = append(dst, byte(c.Status))
	flags, epochOrHold := byte(0), uint32(c.Epoch)
	if c.Status == OK && c.Hold != 0 {
		flags, epochOrHold = flagHold, c.Hold
	}
	dst = wire.AppendU32(dst, epochOrHold)
	dst = wire.AppendU64(dst, uint64(c.HighestBallot))
	if c.Err != nil {
		flags |= wire.FlagIf(errors.Is(c.Err, store.ErrFull), flagFull)
		flags |= wire.FlagIf(errors.Is(c.Err, store.ErrCorrupt), flagCorrupt)
		flags |= wire.FlagIf(errors.Is(c.Err, ErrValueMissing), flagValueOf)
		text := c.Err.Error()
		return append(append(dst, flags), text[:min(len(text), maxErrorText)]...)
	}
	f := &c.Found
	if msg == msgAccept || msg == msgMerge || c.Status != OK {
		return append(dst, flags)
	}
	flags |= wire.FlagIf(f.Fetched, flagFetched) | wire.FlagIf(f.Record.Tombstone, flagTombstone)
	dst = append(dst, flags)
	dst = wire.AppendU32(dst, f.LastAccess)
	if msg == msgFetch {
		dst = appendWatermark(dst, c.Causal.Watermark)
		if f.CausalMetaLen == 0 {
			return dst
		}
		return store.AppendRecord(dst, c.Key, &f.Record)
	}
	dst = wire.AppendU32(dst, uint32(f.ValueLen))
	dst = wire.AppendU64(dst, uint64(f.Record.Ballot))
	dst = wire.AppendU64(dst, uint64(f.Record.Promise))
	dst = wire.AppendU32(dst, uint32(f.Record.Epoch))
	if msg == msgPrepare {
		dst = wire.AppendU64(dst, uint64(c.MinBallot))
	}
	return appendItem(dst, &f.Record.Item, nil /* patch */)
}

// readResponse decodes the output of appendResponse into c. A strong key's value aliases b. It fails
// only if the response is invalid; the replica's own error is stored in c.Err.
func readResponse(b []byte, msg msgType, c *Call) error {
	r := wire.NewReader(b)
	c.Status, c.Err = Status(r.U8()), nil
	epochOrHold := r.U32()
	highest := kv.Ballot(r.U64())
	flags := r.U8()
	if r.Failed() || c.Status < OK || c.Status > Unknown {
		return wire.ErrMalformed
	}
	if err := ValidateBallot(highest); err != nil {
		return err
	}
	c.HighestBallot = highest
	if c.Status == Fenced {
		c.Epoch = kv.Epoch(epochOrHold)
	}
	c.Hold = 0
	if c.Status == OK && flags&flagHold != 0 {
		c.Hold = epochOrHold
	}
	if c.Status == Failed || c.Status == Unknown {
		text := r.Rest()
		switch {
		case flags&flagFull != 0:
			c.Err = FullError(text)
		case flags&flagCorrupt != 0:
			c.Err = errcode.New(errcode.Corrupt, string(text))
		case flags&flagValueOf != 0:
			c.Err = ErrValueMissing
		case string(text) == ErrTooManySiblings.Error(): // No flag is left for it
			c.Err = ErrTooManySiblings
		default:
			c.Err = errors.New(string(text))
		}
		return nil
	}
	if msg == msgAccept || msg == msgMerge || c.Status != OK {
		return nil
	}
	f := store.ReadResult{Fetched: flags&flagFetched != 0, LastAccess: r.U32()}
	if msg == msgFetch {
		c.Causal.Watermark = readWatermark(r)
		if r.Failed() {
			return wire.ErrMalformed
		}
		c.Found = f
		if r.Len() == 0 {
			return nil
		}
		start := len(c.Buf) // Copy first, because the decoded record aliases its input
		c.Buf = append(c.Buf, r.Rest()...)
		return readCausalRecord(c.Buf[start:], c.Key, &c.Found.Record)
	}
	f.ValueLen = int(r.U32())
	f.Record.Ballot = kv.Ballot(r.U64())
	f.Record.Promise = kv.Ballot(r.U64())
	f.Record.Epoch = kv.Epoch(r.U32())
	f.Record.Tombstone = flags&flagTombstone != 0
	var minBallot kv.Ballot
	if msg == msgPrepare {
		minBallot = kv.Ballot(r.U64())
	}
	var patch []byte
	f.Record.Item, patch = readItem(r)
	if r.Failed() || len(patch) > 0 {
		return wire.ErrMalformed
	}
	if err := ValidateBallot(max(f.Record.Ballot, f.Record.Promise, minBallot)); err != nil {
		return err
	}
	if msg == msgPrepare {
		c.MinBallot = minBallot
	}
	c.Found = f
	return nil
}

// FullError is store.ErrFull with its own text, such as that of another node.
type FullError string

func (e FullError) Error() string { return string(e) }

func (FullError) Unwrap() error { return store.ErrFull }

// MemcacheText returns the error text that memcached clients expect.
func (e FullError) MemcacheText() string { return "out of memory storing object" }

func appendWatermark(dst []byte, w kv.Watermark) []byte {
	return wire.AppendU64(dst, uint64(kv.MakeBallot(w.Counter, w.Seat)))
}

func readWatermark(r *wire.Reader) kv.Watermark {
	b := kv.Ballot(r.U64())
	return kv.Watermark{Counter: b.Counter(), Seat: b.Seat()}
}

// readCausalRecord decodes and validates an always-writable record from another node.
func readCausalRecord(b, key []byte, to *store.Record) error {
	rec, err := store.DecodeRecord(key, b)
	if err == nil && len(rec.CausalMeta) == 0 {
		err = wire.ErrMalformed
	}
	if err == nil {
		err = ValidateBallot(rec.Ballot)
	}
	*to = rec
	return err
}
