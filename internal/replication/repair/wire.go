package repair

import (
	"unkai"
	"unkai/internal/core/ring"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// The questions, behind their kind, and for all but roots behind the bucket and its epoch. A
// list begins with its length, 4 bytes.
//
//	roots:      of each bucket  2  bucket   4  epoch
//	sums:       1  level        list of     4  node
//	list:       1  level        list of     4  node
//	records:    list of         8  hash     8  ballot   key
//	install:    list of         entries
//	replicate:  list of         key
//	purge:      list of         8  hash     8  ballot   4  epoch    key
//
// Answers, behind the state but for roots:
//
//	roots:      of each bucket  1  state    1  depth    8  root   4  records
//	sums:       list of         8  sum
//	list:       8  forgotten up to   list of  versions
//	records:    list of         entries; those that did not fit, or have changed, are left out
//	install:    list of         1  result
//	replicate:  nothing more
//	purge:      of each         1  whether it may be purged
//
//	key:        1  length, and so many bytes
//	version:    8  hash   8  ballot   4  epoch   1  marks   key
//	entry:      8  hash   1  marks   4  accessed   key
//	            4  length, and a record in the store's format, with its checksum
const (
	markTombstone = 1 << iota
	markFetched
)

// Limits of messages. An answer may be longer by one record.
const (
	maxList    = 4 << 20 // bytes of an answer to list
	maxRecords = 1 << 20 // bytes of records in a message
	maxKeys    = 512     // keys in a message about keys
	maxNodes   = 64 << 10
)

// version is what a replica holds of a key.
type version struct {
	hash      uint64
	ballot    unkai.Ballot
	epoch     unkai.Epoch
	tombstone bool
}

// entry is a record on its way, with its key and the marks of having been read.
type entry struct {
	hash     uint64
	key      []byte
	record   store.Record
	fetched  bool
	accessed uint32
}

func appendNodes(q []byte, level int, nodes []uint32) []byte {
	q = wire.AppendU32(append(q, byte(level)), uint32(len(nodes)))
	for _, n := range nodes {
		q = wire.AppendU32(q, n)
	}
	return q
}

func appendVersion(b []byte, key []byte, v *version) []byte {
	b = wire.AppendU32(wire.AppendU64(wire.AppendU64(b, v.hash), uint64(v.ballot)), uint32(v.epoch))
	marks := byte(0)
	if v.tombstone {
		marks = markTombstone
	}
	return wire.AppendKey(append(b, marks), key)
}

// appendEntry appends a record without its promise, which is its holder's own.
func appendEntry(b []byte, e *entry) []byte {
	marks := byte(0)
	if e.fetched {
		marks = markFetched
	}
	b = wire.AppendKey(wire.AppendU32(append(wire.AppendU64(b, e.hash), marks), e.accessed), e.key)
	rec := e.record
	rec.Promise = rec.Ballot
	b = wire.AppendU32(b, uint32(store.EncodedLen(&rec)))
	return store.AppendRecord(b, e.key, &rec)
}

func readVersion(in *wire.Reader) (v version, key []byte) {
	v.hash, v.ballot, v.epoch = in.U64(), unkai.Ballot(in.U64()), unkai.Epoch(in.U32())
	v.tombstone = in.U8()&markTombstone != 0
	return v, in.Key()
}

// readEntry reads a record of a bucket. Its checksum has to be right, its hash that of its key,
// and its ballot one that a node can come to. Key and value alias the message.
func readEntry(in *wire.Reader, space ring.Space, b unkai.Bucket) (e entry, err error) {
	e.hash = in.U64()
	e.fetched = in.U8()&markFetched != 0
	e.accessed = in.U32()
	e.key = in.Key()
	raw := in.Next(int(in.U32()))
	if in.Failed() || len(e.key) == 0 || len(e.key) > unkai.MaxKeyLen || e.hash != space.Hash(e.key) || space.Bucket(e.hash) != b {
		return e, wire.ErrMalformed
	}
	if e.record, err = store.DecodeRecord(e.key, raw); err == nil {
		err = replica.ValidateBallots(e.record.Ballot, e.record.Promise)
	}
	return e, err
}

// installation is the call that sends an entry to a replica.
func (e *entry) installation(b unkai.Bucket, at unkai.Epoch) replica.Call {
	return replica.Call{
		Epoch: at, Bucket: b, Hash: e.hash, Key: e.key, Ballot: e.record.Ballot, Item: e.record.Item,
		RecordEpoch: e.record.Epoch, Fetched: e.fetched, Accessed: e.accessed,
	}
}
