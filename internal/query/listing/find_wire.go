package listing

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"unkai"
	"unkai/internal/core/terms"
	"unkai/internal/core/wire"
	"unkai/internal/replication/bucketrpc"
)

// The question which keys may be asked for, behind the kind:
//
//	4  epoch of the topology   8  first hash   8  last hash   4  keys at most   4  bytes at most
//	list of prefixes, each a key
//	list of conditions:  4  number of the index   list of ranges, each 24 first term and 24 last
//
// The answer, behind the state, which is StatusUnknown while an index is being built:
//
//	4  epoch of the topology   8  last hash up to which it has all   1  too many to be named
//	list of the buckets, each 2, for which it does not speak
//	list of keys:  8  hash   size of the record as a varint   key

// wanted are the terms of an index, one of which a key has.
type wanted struct {
	index uint32
	terms []terms.Range
}

type request struct {
	epoch        unkai.Epoch
	first, last  uint64
	limit, bytes int
	prefixes     [][]byte
	conditions   []wanted
}

// maxRanges is how many a condition has at most.
const maxRanges = 16

func (q *request) append(b []byte) []byte {
	b = wire.AppendU64(wire.AppendU64(wire.AppendU32(b, uint32(q.epoch)), q.first), q.last)
	b = wire.AppendU32(wire.AppendU32(b, uint32(q.limit)), uint32(q.bytes))
	b = wire.AppendU32(b, uint32(len(q.prefixes)))
	for _, p := range q.prefixes {
		b = wire.AppendKey(b, p)
	}
	b = wire.AppendU32(b, uint32(len(q.conditions)))
	for _, c := range q.conditions {
		b = wire.AppendU32(wire.AppendU32(b, c.index), uint32(len(c.terms)))
		for _, r := range c.terms {
			b = append(append(b, r.First[:]...), r.Last[:]...)
		}
	}
	return b
}

func readRequest(in *wire.Reader) (q request, err error) {
	q.epoch, q.first, q.last = unkai.Epoch(in.U32()), in.U64(), in.U64()
	q.limit, q.bytes = int(in.U32()), int(in.U32())
	q.prefixes = make([][]byte, in.ListLen(1, maxPrefixes))
	for i := range q.prefixes {
		q.prefixes[i] = in.Key()
	}
	q.conditions = make([]wanted, in.ListLen(8, terms.MaxConditions))
	for i := range q.conditions {
		c := &q.conditions[i]
		c.index = in.U32()
		c.terms = make([]terms.Range, in.ListLen(2*len(terms.Term{}), maxRanges))
		for k := range c.terms {
			copy(c.terms[k].First[:], in.Next(len(terms.Term{})))
			copy(c.terms[k].Last[:], in.Next(len(terms.Term{})))
		}
	}
	if len(q.conditions) == 0 || q.limit < 1 || q.last < q.first {
		in.Fail()
	}
	return q, in.Finish()
}

// candidate is a key that may be asked for.
type candidate struct {
	hash uint64
	size int // of its record, about
	key  []byte
}

// response is what a node says of all its buckets.
type response struct {
	epoch   unkai.Epoch
	covered uint64
	many    bool
	lacks   []unkai.Bucket // in order
	keys    []candidate
}

func (a *response) append(b []byte) []byte {
	b = wire.AppendU64(wire.AppendU32(b, uint32(a.epoch)), a.covered)
	many := byte(0)
	if a.many {
		many = 1
	}
	b = wire.AppendU32(append(b, many), uint32(len(a.lacks)))
	for _, l := range a.lacks {
		b = wire.AppendU16(b, uint16(l))
	}
	b = wire.AppendU32(b, uint32(len(a.keys)))
	for _, c := range a.keys {
		b = wire.AppendKey(binary.AppendUvarint(wire.AppendU64(b, c.hash), uint64(c.size)), c.key)
	}
	return b
}

// errBuilding says that an index does not tell everything yet.
var errBuilding = errors.New("the index is still being built; run 'unkai index list' to see its progress")

func readResponse(reply []byte) (a response, err error) {
	in := wire.NewReader(reply)
	switch state := bucketrpc.Status(in.U8()); state {
	case bucketrpc.StatusOK:
	case bucketrpc.StatusUnknown:
		return a, errBuilding
	default:
		return a, fmt.Errorf("state %d: %w", state, wire.ErrMalformed)
	}
	a.epoch, a.covered, a.many = unkai.Epoch(in.U32()), in.U64(), in.U8() != 0
	a.lacks = make([]unkai.Bucket, in.ListLen(2, 1<<16))
	for i := range a.lacks {
		a.lacks[i] = unkai.Bucket(in.U16())
	}
	a.keys = make([]candidate, in.ListLen(10, in.Len()))
	for i := range a.keys {
		a.keys[i] = candidate{hash: in.U64(), size: int(min(in.Uvarint(), unkai.MaxValueLen)), key: in.Key()}
	}
	return a, in.Finish()
}

// isLacking reports whether the node does not speak for a bucket.
func (a *response) isLacking(b unkai.Bucket) bool {
	_, is := slices.BinarySearch(a.lacks, b)
	return is
}
