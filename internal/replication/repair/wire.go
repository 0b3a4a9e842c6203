package repair

import (
	"unkai/internal/core/kv"
	"unkai/internal/core/ring"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// This file encodes the messages of anti-entropy repair, which handler.go serves.
//
// MsgInstall makes a replica store records that are known to be chosen. MsgReplicate makes it replicate each key
// whose record the sender cannot install. MsgCanPurge requests its agreement to purge tombstones, and MsgPurge
// makes it purge them.

// Request formats, with sizes in bytes. A request starts with its kind. All but MsgRoots continue
// with a bucket and its epoch. A list starts with a 4-byte length.
//
//	MsgRoots:        per bucket: 2 bucket, 4 epoch
//	MsgDigests:      1 level, list of 4-byte tree nodes
//	MsgListVersions: 1 level, list of 4-byte tree nodes
//	MsgFetchRecords: list of (8 hash, 8 ballot, key)
//	MsgInstall:      list of entries
//	MsgReplicate:    list of keys
//	MsgCanPurge:     list of (8 hash, 8 ballot, 4 epoch, key)
//	MsgPurge:        as MsgCanPurge
//
// Response formats. All but MsgRoots start with a status.
//
//	MsgRoots:        per bucket: 1 status, 1 depth, 8 root digest, 4 record count
//	MsgDigests:      list of 8-byte digests
//	MsgListVersions: 8 minimum ballot, list of versions
//	MsgFetchRecords: list of entries, without those that have changed or did not fit
//	MsgInstall:      list of 1-byte results
//	MsgReplicate:    only the status
//	MsgCanPurge:     per tombstone: 1 purgeRefused, purgeConfirmed or purgeSuperseded
//	MsgPurge:        only the status
//
// Elements:
//
//	key:     1 length, the key
//	version: 8 hash, 8 ballot, 4 epoch, 1 flags, key
//	entry:   8 hash, 1 flags, 4 access time, key, 4 length, store record with checksum
const (
	flagTombstone = 1 << iota
	flagFetched
)

// Message size limits. A response may exceed them by one record.
// They bound the memory for one message. Senders split their requests, and receivers reject more keys or tree
// nodes as malformed. A version list that reaches its limit is replaced by bucketrpc.StatusTooLarge.
const (
	maxListBytes   = 4 << 20  // of a MsgListVersions response
	maxRecordBytes = 1 << 20  // of the records in a message
	maxKeys        = 512      // keys in a request
	maxNodes       = 64 << 10 // tree nodes in a request
)

// The minimum encoded lengths of list elements. A decoder checks a list's length against them before
// it allocates.
const (
	minRecordRefLen = 8 + 8 + 1
	minTombstoneLen = 8 + 8 + 4 + 1
	minVersionLen   = 8 + 8 + 4 + 1 + 1
	minEntryLen     = 8 + 1 + 4 + 1 + 4
)

// version describes a replica's record of a key without its value.
type version struct {
	hash      uint64
	ballot    kv.Ballot
	epoch     kv.Epoch
	tombstone bool
}

// entry is a record in transit, with its key and access metadata.
type entry struct {
	hash     uint64
	key      []byte
	record   store.Record
	fetched  bool // a client has read the item
	accessed uint32
}

func appendNodes(q []byte, level int, nodes []uint32) []byte {
	return wire.AppendList(append(q, byte(level)), nodes, wire.AppendU32)
}

func appendVersion(b []byte, key []byte, v *version) []byte {
	b = wire.AppendU32(wire.AppendU64(wire.AppendU64(b, v.hash), uint64(v.ballot)), uint32(v.epoch))
	flags := wire.FlagIf(v.tombstone, flagTombstone)
	return wire.AppendKey(append(b, flags), key)
}

// appendEntry encodes an entry. It omits the Paxos promise, which is local to each replica.
func appendEntry(b []byte, e *entry) []byte {
	flags := wire.FlagIf(e.fetched, flagFetched)
	b = wire.AppendKey(wire.AppendU32(append(wire.AppendU64(b, e.hash), flags), e.accessed), e.key)
	rec := e.record
	rec.Promise = rec.Ballot
	b = wire.AppendU32(b, uint32(store.EncodedLen(&rec)))
	return store.AppendRecord(b, e.key, &rec)
}

func readVersion(in *wire.Reader) (v version, key []byte) {
	v.hash = in.U64()
	v.ballot = kv.Ballot(in.U64())
	v.epoch = kv.Epoch(in.U32())
	v.tombstone = in.U8()&flagTombstone != 0
	return v, in.Key()
}

// readEntry decodes an entry of bucket b and validates its checksum, hash and ballots. The key and
// value alias the message.
func readEntry(in *wire.Reader, space ring.Space, b kv.Bucket) (e entry, err error) {
	e.hash = in.U64()
	e.fetched = in.U8()&flagFetched != 0
	e.accessed = in.U32()
	e.key = in.Key()
	raw := in.Next(int(in.U32()))
	if in.Failed() || len(e.key) == 0 || len(e.key) > kv.MaxKeyLen {
		return e, wire.ErrMalformed
	}
	if e.hash != space.Hash(e.key) || space.Bucket(e.hash) != b {
		return e, wire.ErrMalformed
	}
	if e.record, err = store.DecodeRecord(e.key, raw); err == nil {
		err = replica.ValidateBallot(max(e.record.Ballot, e.record.Promise))
	}
	return e, err
}

func (e *entry) installCall(b kv.Bucket, epoch kv.Epoch) replica.Call {
	return replica.Call{
		Epoch: epoch, Bucket: b, Hash: e.hash, Key: e.key, Ballot: e.record.Ballot, Item: e.record.Item,
		RecordEpoch: e.record.Epoch, Fetched: e.fetched, Accessed: e.accessed,
	}
}
