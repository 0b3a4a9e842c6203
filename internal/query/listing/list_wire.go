package listing

import (
	"encoding/binary"

	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
	"unkai/internal/core/wire"
	"unkai/internal/store"
)

// This file encodes the messages with which a node lists the records of one bucket on a replica. A response that
// reaches a limit ends early.

// A MsgListKeys request, after the kind, the bucket and its epoch (sizes in bytes):
//
//	8 first hash   8 last hash   1 flags   4 max records   4 max bytes
//	list of prefixes, each encoded as a key
//	list of ranges (8 first hash, 8 last hash); empty means all
//
// The response, after the status:
//
//	8 last hash covered   list of records, ordered by hash and key
//
//	record: 8 hash   8 version   4 epoch   1 flags   key   with flagItems: varint count, items
//	item:   4 client flags   8 expiry   8 CAS unique   1 flags   varint length   value, if requested
//
// The request flags follow. With countValues, the byte limit ends the responses of identical replicas at the
// same key, whether or not they include the values.
const (
	wantValues  = 1 << iota // Include the values in the response
	countValues             // Count the values against the byte limit, even if they are omitted. Their lengths may then be 0.
	omitSizes               // The lengths of the values may be 0.
	wantDigests             // With wantValues: send ValueDigests.
)

// Flags of a record.
const (
	flagTombstone = 1 << iota
	flagEventual  // The key is always-writable
	flagCorrupt   // The record's content is unknown
	flagItems     // Items follow the key
)

// Flags of an item. The first two carry kv.Item.Stale and Won.
const (
	itemStale = 1 << iota
	itemWon
	itemHasValue
	itemIsDigest // The value is a digest (ValueDigests). Only a request with wantDigests gets this flag.
)

const (
	// maxPrefixes limits the prefixes that a replica accepts in one request. The replica compares each scanned
	// key with all of them.
	// A request with more is malformed.
	maxPrefixes = 1024
	// keyOverhead is the approximate size of a listed key, excluding the key and value bytes.
	keyOverhead = 64
	// maxTermsLen is an upper bound on the encoded terms in front of a raw value.
	maxTermsLen = 2 * terms.MaxExplicitLen
)

type listRequest struct {
	hashes       store.HashRange
	only         []store.HashRange // Restricts the scan to these ranges, unless empty
	prefixes     [][]byte
	limit, bytes int // Maximum number of records, and of bytes
}

func (q *listRequest) appendTo(b []byte, flags byte) []byte {
	b = append(wire.AppendU64(wire.AppendU64(b, q.hashes.First), q.hashes.Last), flags)
	b = wire.AppendU32(wire.AppendU32(b, uint32(q.limit)), uint32(q.bytes))
	b = wire.AppendList(b, q.prefixes, wire.AppendKey)
	b = wire.AppendU32(b, uint32(len(q.only)))
	for _, r := range q.only {
		b = wire.AppendU64(wire.AppendU64(b, r.First), r.Last)
	}
	return b
}

func readListRequest(in *wire.Reader) (q listRequest, flags byte, err error) {
	q.hashes = store.HashRange{First: in.U64(), Last: in.U64()}
	flags = in.U8()
	q.limit, q.bytes = int(in.U32()), int(in.U32())
	q.prefixes = wire.ReadList(in, 1, maxPrefixes, in.Key)
	q.only = make([]store.HashRange, in.ListLen(16, kv.MaxOnly))
	for i := range q.only {
		q.only[i] = store.HashRange{First: in.U64(), Last: in.U64()}
	}
	return q, flags, in.Finish()
}

// record is one replica's version of a key. An always-writable key has one item per sibling.
type record struct {
	hash    uint64
	version kv.Ballot
	epoch   kv.Epoch
	flags   byte
	key     []byte
	items   []item
}

type item struct {
	kv.Item
	size     int  // Length of the value, even if that is omitted
	hasValue bool // The response includes the value
	isDigest bool
}

func appendRecord(b []byte, r *record, values bool) []byte {
	b = wire.AppendU32(wire.AppendU64(wire.AppendU64(b, r.hash), uint64(r.version)), uint32(r.epoch))
	flags := r.flags &^ flagItems
	flags |= wire.FlagIf(len(r.items) > 0, flagItems)
	b = wire.AppendKey(append(b, flags), r.key)
	if len(r.items) == 0 {
		return b
	}
	b = binary.AppendUvarint(b, uint64(len(r.items)))
	for i := range r.items {
		it := &r.items[i]
		flags := wire.FlagIf(it.Stale, itemStale)
		flags |= wire.FlagIf(it.Won, itemWon)
		flags |= wire.FlagIf(values, itemHasValue)
		flags |= wire.FlagIf(it.isDigest, itemIsDigest)
		b = wire.AppendU64(wire.AppendU64(wire.AppendU32(b, it.Flags), uint64(it.Expiry)), it.CAS)
		b = binary.AppendUvarint(append(b, flags), uint64(it.size))
		if values {
			b = append(b, it.Value...)
		}
	}
	return b
}

// Limits for decoding: the maximum number of siblings, and the minimum encoded sizes.
const (
	maxItems     = 4096
	minItemLen   = 4 + 8 + 8 + 1 + 1
	minRecordLen = 8 + 8 + 4 + 1 + 1
)

// decode reads the next record. The key and values alias the message, and r.items is reused.
func (r *record) decode(in *wire.Reader) {
	r.hash = in.U64()
	r.version = kv.Ballot(in.U64())
	r.epoch = kv.Epoch(in.U32())
	r.flags = in.U8()
	r.key = in.Key()
	r.items = r.items[:0]
	if r.flags&flagItems == 0 {
		return
	}
	n := in.Uvarint()
	if n == 0 || n > maxItems || n > uint64(in.Len()/minItemLen) {
		in.Fail()
		return
	}
	for range n {
		var it item
		it.Flags = in.U32()
		it.Expiry = int64(in.U64())
		it.CAS = in.U64()
		flags := in.U8()
		size := in.Uvarint()
		it.Stale = flags&itemStale != 0
		it.Won = flags&itemWon != 0
		it.hasValue = flags&itemHasValue != 0
		it.isDigest = flags&itemIsDigest != 0
		if size > kv.MaxValueLen+maxTermsLen {
			in.Fail()
			return
		}
		it.size = int(size)
		if it.hasValue {
			it.Value = in.Next(it.size)
		}
		r.items = append(r.items, it)
	}
}

// recordCursor iterates over the records in one replica's response.
type recordCursor struct {
	member  int    // Index of the replica among the route's members
	covered uint64 // The response is complete up to this hash
	in      *wire.Reader
	left    int    // Records not yet decoded
	current record // Valid unless ended is set
	ended   bool
}

func newRecordCursor(member int, reply []byte) (*recordCursor, error) {
	in := wire.NewReader(reply)
	c := &recordCursor{member: member, covered: in.U64(), in: in}
	c.left = in.ListLen(minRecordLen, in.Len())
	return c, c.next()
}

func (c *recordCursor) next() error {
	if c.left == 0 {
		c.ended = true
		return c.in.Finish()
	}
	c.left--
	prevHash := c.current.hash
	c.current.decode(c.in)
	if c.in.Failed() || len(c.current.key) == 0 || c.current.hash < prevHash {
		return wire.ErrMalformed
	}
	return nil
}
