package listing

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
	"unkai/internal/core/wire"
	"unkai/internal/replication/bucketrpc"
)

// This file encodes the messages with which a node queries the secondary indexes of another node. A request without
// conditions searches for keys by prefix alone (sparse.go).

// A MsgQuery request, after the kind (sizes in bytes):
//
//	4 topology epoch   8 first hash   8 last hash   4 max keys   4 max bytes
//	list of prefixes, each encoded as a key
//	list of conditions: 4 index number, list of ranges (24 first term, 24 last term)
//	without conditions: the prefix of the keys to omit, encoded as a key
//
// The response, after the status, which is StatusUnknown while an index is being built:
//
//	4 topology epoch   8 last hash covered   1 flags
//	list of excluded buckets, 2 each
//	list of keys: 8 hash, varint record size, key

// indexCondition matches the keys that have a term in one of the ranges of an index.
type indexCondition struct {
	index uint32
	terms []terms.Range
}

type queryRequest struct {
	epoch        kv.Epoch
	first, last  uint64
	limit, bytes int
	prefixes     [][]byte
	conditions   []indexCondition
	except       []byte // Only without conditions
}

// maxRanges limits the term ranges that a replica accepts for one condition. Each range needs its own scan
// of the index.
// A request with more is malformed.
const maxRanges = 16

func (q *queryRequest) appendTo(b []byte) []byte {
	b = wire.AppendU64(wire.AppendU64(wire.AppendU32(b, uint32(q.epoch)), q.first), q.last)
	b = wire.AppendU32(wire.AppendU32(b, uint32(q.limit)), uint32(q.bytes))
	b = wire.AppendList(b, q.prefixes, wire.AppendKey)
	b = wire.AppendU32(b, uint32(len(q.conditions)))
	for _, c := range q.conditions {
		b = wire.AppendU32(wire.AppendU32(b, c.index), uint32(len(c.terms)))
		for _, r := range c.terms {
			b = append(append(b, r.First[:]...), r.Last[:]...)
		}
	}
	if len(q.conditions) == 0 {
		b = wire.AppendKey(b, q.except)
	}
	return b
}

func readQueryRequest(in *wire.Reader) (q queryRequest, err error) {
	q.epoch, q.first, q.last = kv.Epoch(in.U32()), in.U64(), in.U64()
	q.limit, q.bytes = int(in.U32()), int(in.U32())
	q.prefixes = wire.ReadList(in, 1, maxPrefixes, in.Key)
	q.conditions = make([]indexCondition, in.ListLen(8, terms.MaxConditions))
	for i := range q.conditions {
		c := &q.conditions[i]
		c.index = in.U32()
		c.terms = make([]terms.Range, in.ListLen(2*len(terms.Term{}), maxRanges))
		for k := range c.terms {
			copy(c.terms[k].First[:], in.Next(len(terms.Term{})))
			copy(c.terms[k].Last[:], in.Next(len(terms.Term{})))
		}
	}
	if len(q.conditions) == 0 {
		q.except = in.Key()
	}
	if q.limit < 1 || q.last < q.first {
		in.Fail()
	}
	return q, in.Finish()
}

// candidate is a key that may match. The requester reads it to find out.
type candidate struct {
	hash uint64
	size int // Approximate size of the record
	key  []byte
}

type queryResponse struct {
	epoch         kv.Epoch
	covered       uint64      // keys is complete up to this hash
	tooMany       bool        // The query is too broad for the index, and keys is empty
	hasUnreadable bool        // The node stores a value that the query covers and its indexes cannot read
	excluded      []kv.Bucket // Corrupt or changed buckets, which other replicas must cover; sorted
	keys          []candidate
}

// The flags of a queryResponse.
const (
	flagTooMany = 1 << iota
	flagUnreadable
)

func (resp *queryResponse) appendTo(b []byte) []byte {
	b = wire.AppendU64(wire.AppendU32(b, uint32(resp.epoch)), resp.covered)
	flags := wire.FlagIf(resp.tooMany, flagTooMany) | wire.FlagIf(resp.hasUnreadable, flagUnreadable)
	b = wire.AppendU32(append(b, flags), uint32(len(resp.excluded)))
	for _, l := range resp.excluded {
		b = wire.AppendU16(b, uint16(l))
	}
	b = wire.AppendU32(b, uint32(len(resp.keys)))
	for _, c := range resp.keys {
		b = wire.AppendKey(binary.AppendUvarint(wire.AppendU64(b, c.hash), uint64(c.size)), c.key)
	}
	return b
}

var errBuilding = errors.New("the index is still being built; run 'unkai index list' to see its progress")

func readQueryResponse(reply []byte) (resp queryResponse, err error) {
	in := wire.NewReader(reply)
	switch state := bucketrpc.Status(in.U8()); state {
	case bucketrpc.StatusOK:
	case bucketrpc.StatusUnknown:
		return resp, errBuilding
	default:
		return resp, fmt.Errorf("state %d: %w", state, wire.ErrMalformed)
	}
	resp.epoch, resp.covered = kv.Epoch(in.U32()), in.U64()
	flags := in.U8()
	resp.tooMany = flags&flagTooMany != 0
	resp.hasUnreadable = flags&flagUnreadable != 0
	resp.excluded = make([]kv.Bucket, in.ListLen(2, 1<<16))
	for i := range resp.excluded {
		resp.excluded[i] = kv.Bucket(in.U16())
	}
	resp.keys = make([]candidate, in.ListLen(10, in.Len()))
	for i := range resp.keys {
		resp.keys[i] = candidate{hash: in.U64(), size: int(min(in.Uvarint(), kv.MaxValueLen)), key: in.Key()}
	}
	return resp, in.Finish()
}

func (resp *queryResponse) isExcluded(b kv.Bucket) bool {
	_, found := slices.BinarySearch(resp.excluded, b)
	return found
}
