package replica

import (
	"errors"
	"fmt"

	"unkai"
	"unkai/internal/core/register"
	"unkai/internal/core/wire"
	"unkai/internal/store"
)

// The encoding of a Call between nodes. Integers are little-endian.
//
// Question:
//
//	1  what is asked          4  epoch      2  bucket   8  hash
//	1  marks                  4  access     1  length of the key, and the key
//	of a Prepare and an Accept also   8  ballot
//	of an Accept also                 8  next promise   item
//
// Answer:
//
//	1  status   4  epoch   8  seen   1  marks   4  accessed   4  size
//	8  ballot   8  promise   4  epoch of the record
//	of a Read with Trace also, if the mark says so   8  since   8  base   4  epoch
//	of a Prepare also   8  the bucket's floor
//	item
//	or, when it is Failed or Unknown, the error behind the marks
//
// Item:  1 marks  8 cas unique  4 flags  8 expiry  value, to the end
//
// The question of a Merge has behind the key  1 how  8 watermark  record, to the end
// The answer to a Fetch has behind accessed   8 watermark  record, to the end
// with records as stores have them, or none.
type asked uint8

const (
	askRead asked = 1 + iota
	askPrepare
	askAccept
	askMerge // from here on only when the cluster's level allows always writable keys
	askFetch
)

// markRelaxed is beside how a merge comes to be.
const markRelaxed = 0x80

const (
	markNoValue = 1 << iota
	markFetched
	markTombstone
	markFull // the error is that the store is full
	// markTrace: the lineage is wanted, or there. The first release asks for none, and gives none.
	markTrace
	markReserved // see Call.Reserved; earlier releases ignore it
)

const (
	itemExists = 1 << iota
	itemStale
	itemWon
)

func appendQuestion(dst []byte, a asked, c *Call) []byte {
	marks, access := byte(0), uint32(c.Access)
	if c.NoValue && a != askAccept {
		marks |= markNoValue
	}
	if a == askRead && c.WantLineage {
		marks |= markTrace
	}
	if c.Reserved && (a == askPrepare || a == askAccept) {
		marks |= markReserved
	}
	if a == askAccept { // of another call these are left over from an earlier use
		access = c.Accessed
		if c.Fetched {
			marks |= markFetched
		}
	}
	dst = append(dst, byte(a))
	dst = wire.AppendU32(dst, uint32(c.Epoch))
	dst = wire.AppendU16(dst, uint16(c.Bucket))
	dst = wire.AppendU64(dst, c.Hash)
	dst = append(dst, marks)
	dst = wire.AppendU32(dst, access)
	dst = wire.AppendKey(dst, c.Key)
	switch a {
	case askRead, askFetch:
		return dst
	case askMerge:
		how := byte(c.Causal.Reason)
		if c.Causal.Relaxed {
			how |= markRelaxed
		}
		dst = appendWatermark(append(dst, how), c.Causal.Watermark)
		return store.AppendRecord(dst, c.Key, &c.Causal.Record)
	default:
	}
	dst = wire.AppendU64(dst, uint64(c.Ballot))
	if a == askPrepare {
		return dst
	}
	dst = wire.AppendU64(dst, uint64(c.NextBallot))
	return appendItem(dst, &c.Item)
}

func appendItem(dst []byte, it *unkai.Item) []byte {
	marks := byte(0)
	if it.Exists() {
		marks |= itemExists
	}
	if it.Stale {
		marks |= itemStale
	}
	if it.Won {
		marks |= itemWon
	}
	dst = append(dst, marks)
	dst = wire.AppendU64(dst, it.CAS)
	dst = wire.AppendU32(dst, it.Flags)
	dst = wire.AppendU64(dst, uint64(it.Expiry))
	return append(dst, it.Value...)
}

// readItem reads an item up to the end; its value aliases the message.
func readItem(r *wire.Reader) (it unkai.Item) {
	marks := r.U8()
	it.CAS = r.U64()
	it.Flags = r.U32()
	it.Expiry = int64(r.U64())
	it.Stale, it.Won = marks&itemStale != 0, marks&itemWon != 0
	it.Value = r.Rest()
	if (marks&itemExists != 0) != it.Exists() || !it.Exists() && len(it.Value) > 0 {
		r.Fail()
	}
	if len(it.Value) == 0 {
		it.Value = nil
	}
	return it
}

// readQuestion reads a question into c. Key and value alias b.
func readQuestion(b []byte, c *Call) (asked, error) {
	r := wire.NewReader(b)
	a := asked(r.U8())
	c.Epoch = unkai.Epoch(r.U32())
	c.Bucket = unkai.Bucket(r.U16())
	c.Hash = r.U64()
	marks := r.U8()
	c.NoValue, c.Fetched = a != askAccept && marks&markNoValue != 0, a == askAccept && marks&markFetched != 0
	c.Reserved = (a == askPrepare || a == askAccept) && marks&markReserved != 0
	access := r.U32()
	c.Key, c.Accessed = r.Key(), 0
	var ballot, next unkai.Ballot
	switch a {
	case askRead, askFetch:
		c.Access, c.WantLineage = store.AccessTime(access), a == askRead && marks&markTrace != 0
	case askMerge:
		how := r.U8()
		c.Causal = &CausalArgs{Reason: MergeReason(how &^ markRelaxed), Relaxed: how&markRelaxed != 0, Watermark: readWatermark(r)}
		if c.Causal.Reason > MergeRepair {
			r.Fail()
		}
		if !r.Failed() {
			return a, readKnown(r.Rest(), c.Key, &c.Causal.Record)
		}
	case askPrepare:
		ballot = unkai.Ballot(r.U64())
	case askAccept:
		c.Accessed = access
		ballot, next = unkai.Ballot(r.U64()), unkai.Ballot(r.U64())
		c.Item = readItem(r)
	default:
		r.Fail()
	}
	if r.Finish() != nil || len(c.Key) == 0 || len(c.Key) > unkai.MaxKeyLen || (a == askPrepare || a == askAccept) && ballot == 0 {
		return 0, wire.ErrMalformed
	}
	if err := ValidateBallots(ballot, next); err != nil {
		return 0, err
	}
	c.Ballot, c.NextBallot = ballot, next
	return a, nil
}

// maxErrorText is how much of an error another node is told, in bytes.
const maxErrorText = 200

func appendAnswer(dst []byte, a asked, c *Call) []byte {
	dst = append(dst, byte(c.Status))
	dst = wire.AppendU32(dst, uint32(c.Epoch))
	dst = wire.AppendU64(dst, uint64(c.HighestBallot))
	marks := byte(0)
	if c.Err != nil {
		if errors.Is(c.Err, store.ErrFull) {
			marks |= markFull
		}
		text := c.Err.Error()
		return append(append(dst, marks), text[:min(len(text), maxErrorText)]...)
	}
	f := &c.Found
	if a == askAccept || a == askMerge || c.Status != OK {
		return append(dst, marks)
	}
	if f.Fetched {
		marks |= markFetched
	}
	if f.Record.Tombstone {
		marks |= markTombstone
	}
	traced := a == askRead && c.WantLineage
	if traced {
		marks |= markTrace
	}
	dst = append(dst, marks)
	dst = wire.AppendU32(dst, f.LastAccess)
	if a == askFetch {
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
	if a == askPrepare {
		dst = wire.AppendU64(dst, uint64(c.MinBallot))
	}
	if traced {
		dst = wire.AppendU64(dst, uint64(c.Lineage.Since))
		dst = wire.AppendU64(dst, uint64(c.Lineage.Base))
		dst = wire.AppendU32(dst, uint32(c.Lineage.Epoch))
	}
	return appendItem(dst, &f.Record.Item)
}

// readAnswer reads an answer into c; values are appended to c.Buf.
func readAnswer(b []byte, a asked, c *Call) error {
	r := wire.NewReader(b)
	c.Status = Status(r.U8())
	epoch, seen := unkai.Epoch(r.U32()), unkai.Ballot(r.U64())
	marks := r.U8()
	if r.Failed() || c.Status < OK || c.Status > Unknown {
		return wire.ErrMalformed
	}
	if err := ValidateBallots(seen); err != nil {
		return err
	}
	c.HighestBallot = seen
	if c.Status == Fenced {
		c.Epoch = epoch
	}
	if c.Status == Failed || c.Status == Unknown {
		text := r.Rest()
		c.Err = fmt.Errorf("%s", text)
		if marks&markFull != 0 {
			c.Err = fullElsewhere(text)
		}
		return nil
	}
	if a == askAccept || a == askMerge || c.Status != OK {
		return nil
	}
	f := store.ReadResult{Fetched: marks&markFetched != 0, LastAccess: r.U32()}
	if a == askFetch {
		c.Causal.Watermark = readWatermark(r)
		if r.Failed() {
			return wire.ErrMalformed
		}
		c.Found = f
		if r.Len() == 0 {
			return nil
		}
		start := len(c.Buf) // the record aliases what it was read from
		c.Buf = append(c.Buf, r.Rest()...)
		return readKnown(c.Buf[start:], c.Key, &c.Found.Record)
	}
	f.ValueLen = int(r.U32())
	f.Record.Ballot, f.Record.Promise = unkai.Ballot(r.U64()), unkai.Ballot(r.U64())
	f.Record.Epoch, f.Record.Tombstone = unkai.Epoch(r.U32()), marks&markTombstone != 0
	var forgot unkai.Ballot
	if a == askPrepare {
		forgot = unkai.Ballot(r.U64())
	}
	var lineage register.Lineage
	if a == askRead && marks&markTrace != 0 {
		lineage = register.Lineage{Since: unkai.Ballot(r.U64()), Base: unkai.Ballot(r.U64()), Epoch: unkai.Epoch(r.U32())}
	}
	f.Record.Item = readItem(r)
	if r.Failed() {
		return wire.ErrMalformed
	}
	if err := ValidateBallots(f.Record.Ballot, f.Record.Promise, forgot); err != nil {
		return err
	}
	if a == askPrepare {
		c.MinBallot = forgot
	}
	c.Lineage = lineage
	start := len(c.Buf)
	c.Buf = append(c.Buf, f.Record.Item.Value...)
	if len(c.Buf) > start {
		f.Record.Item.Value = c.Buf[start:]
	}
	c.Found = f
	return nil
}

// fullElsewhere is the error of a replica whose store is full.
type fullElsewhere string

func (e fullElsewhere) Error() string { return string(e) }

// Is makes it store.ErrFull.
func (e fullElsewhere) Is(target error) bool { return target == store.ErrFull }

// MemcacheText is what a client of memcached expects to be told.
func (e fullElsewhere) MemcacheText() string { return "out of memory storing object" }

func appendWatermark(dst []byte, w unkai.Watermark) []byte {
	return wire.AppendU64(dst, uint64(unkai.MakeBallot(w.Counter, w.Seat)))
}

func readWatermark(r *wire.Reader) unkai.Watermark {
	b := unkai.Ballot(r.U64())
	return unkai.Watermark{Counter: b.Counter(), Seat: b.Seat()}
}

// readKnown reads the record of an always writable key that another node tells of.
func readKnown(b, key []byte, to *store.Record) error {
	rec, err := store.DecodeRecord(key, b)
	if err == nil && len(rec.CausalMeta) == 0 {
		err = wire.ErrMalformed
	}
	if err == nil {
		err = ValidateBallots(rec.Ballot)
	}
	*to = rec
	return err
}
