package listing

import (
	"encoding/binary"

	"unkai"
	"unkai/internal/core/terms"
	"unkai/internal/core/wire"
	"unkai/internal/store"
)

// The question, behind the kind, the bucket and its epoch:
//
//	8  first hash   8  last hash   1  wanted   4  records at most   4  bytes at most
//	list of prefixes, each a key   list of ranges, each 8 first hash and 8 last; none: all
//
// The answer, behind the state:
//
//	8  last hash up to which it has all   list of records
//
//	record:  8  hash   8  what its tree counts   4  epoch   1  marks   key
//	         if it has items, their number as a varint, and of each
//	         4  flags   8  expiry   8  cas unique   1  marks   length as a varint, and the value,
//	         if it was wanted
//
// Records are in the order of hashes and keys.
const (
	wantValues  = 1 << iota // the answer has them
	countValues             // they count as if it had them
)

const (
	markTombstone = 1 << iota
	markAlways    // the record is that of an always writable key
	markDamaged   // nobody knows what it is
	markItems
)

const (
	markStale = 1 << iota
	markWon
	markValue
)

const (
	maxPrefixes = 1024
	// perKey is what a key takes beside itself and its value, about.
	perKey = 64
	// maxBefore is more than what a value can be kept behind.
	maxBefore = 2 * terms.MaxExplicitLen
)

// question is what one replica is asked about a bucket.
type question struct {
	hashes       store.HashRange
	only         []store.HashRange // within these; nil: all
	prefixes     [][]byte
	limit, bytes int
}

func (q *question) append(b []byte, wanted byte) []byte {
	b = append(wire.AppendU64(wire.AppendU64(b, q.hashes.First), q.hashes.Last), wanted)
	b = wire.AppendU32(wire.AppendU32(b, uint32(q.limit)), uint32(q.bytes))
	b = wire.AppendU32(b, uint32(len(q.prefixes)))
	for _, p := range q.prefixes {
		b = wire.AppendKey(b, p)
	}
	b = wire.AppendU32(b, uint32(len(q.only)))
	for _, r := range q.only {
		b = wire.AppendU64(wire.AppendU64(b, r.First), r.Last)
	}
	return b
}

func readQuestion(in *wire.Reader) (q question, wanted byte, err error) {
	q.hashes = store.HashRange{First: in.U64(), Last: in.U64()}
	wanted = in.U8()
	q.limit, q.bytes = int(in.U32()), int(in.U32())
	q.prefixes = make([][]byte, in.ListLen(1, maxPrefixes))
	for i := range q.prefixes {
		q.prefixes[i] = in.Key()
	}
	q.only = make([]store.HashRange, in.ListLen(16, unkai.MaxOnly))
	for i := range q.only {
		q.only[i] = store.HashRange{First: in.U64(), Last: in.U64()}
	}
	return q, wanted, in.Finish()
}

// record is what a replica holds of a key.
type record struct {
	hash  uint64
	sum   unkai.Ballot
	epoch unkai.Epoch
	marks byte
	key   []byte
	items []item
}

type item struct {
	unkai.Item
	size  int
	given bool // the value is
}

func appendRecord(b []byte, r *record, values bool) []byte {
	b = wire.AppendU32(wire.AppendU64(wire.AppendU64(b, r.hash), uint64(r.sum)), uint32(r.epoch))
	marks := r.marks &^ markItems
	if len(r.items) > 0 {
		marks |= markItems
	}
	b = wire.AppendKey(append(b, marks), r.key)
	if len(r.items) == 0 {
		return b
	}
	b = binary.AppendUvarint(b, uint64(len(r.items)))
	for i := range r.items {
		it := &r.items[i]
		marks := byte(0)
		if it.Stale {
			marks |= markStale
		}
		if it.Won {
			marks |= markWon
		}
		if values {
			marks |= markValue
		}
		b = wire.AppendU64(wire.AppendU64(wire.AppendU32(b, it.Flags), uint64(it.Expiry)), it.CAS)
		b = binary.AppendUvarint(append(b, marks), uint64(it.size))
		if values {
			b = append(b, it.Value...)
		}
	}
	return b
}

// maxItems is how many values can stand beside each other, and leastItem how long one is.
const (
	maxItems    = 4096
	leastItem   = 4 + 8 + 8 + 1 + 1
	leastRecord = 8 + 8 + 4 + 1 + 1
)

// read reads a record. What it holds aliases the message; items are used again.
func (r *record) read(in *wire.Reader) {
	r.hash, r.sum, r.epoch, r.marks = in.U64(), unkai.Ballot(in.U64()), unkai.Epoch(in.U32()), in.U8()
	r.key, r.items = in.Key(), r.items[:0]
	if r.marks&markItems == 0 {
		return
	}
	n := in.Uvarint()
	if n == 0 || n > maxItems || n > uint64(in.Len()/leastItem) {
		in.Fail()
		return
	}
	for range n {
		var it item
		it.Flags, it.Expiry, it.CAS = in.U32(), int64(in.U64()), in.U64()
		marks, size := in.U8(), in.Uvarint()
		it.Stale, it.Won, it.given = marks&markStale != 0, marks&markWon != 0, marks&markValue != 0
		if size > unkai.MaxValueLen+maxBefore {
			in.Fail()
			return
		}
		if it.size = int(size); it.given {
			it.Value = in.Next(it.size)
		}
		r.items = append(r.items, it)
	}
}

// answer is what one replica says, on its way to be read.
type answer struct {
	member  int
	covered uint64
	in      *wire.Reader
	left    int
	now     record // unless it has ended
	ended   bool
}

func readAnswer(member int, reply []byte) (*answer, error) {
	in := wire.NewReader(reply)
	a := &answer{member: member, covered: in.U64(), in: in}
	a.left = in.ListLen(leastRecord, in.Len())
	return a, a.next()
}

// next goes on to the next record.
func (a *answer) next() error {
	if a.left == 0 {
		a.ended = true
		return a.in.Finish()
	}
	a.left--
	before := a.now.hash
	if a.now.read(a.in); a.in.Failed() || len(a.now.key) == 0 || a.now.hash < before {
		return wire.ErrMalformed
	}
	return nil
}
