package bucketrpc

import (
	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
)

// Kind is the message type, and the first byte of a request. A request about one bucket continues
// with the 2-byte bucket and its 4-byte epoch (see NewRequest), and its response starts with a
// Status. Other requests, except MsgQuery, carry a list of buckets and epochs. The package that registers the
// handler of a kind defines its body.
type Kind uint8

// The message kinds. Their numbers are part of the wire format and must not change.
const (
	// Package repair defines the kinds up to MsgCanPurge, and MsgPurge. Package transfer defines those
	// from MsgLevelDigests to MsgWatermark, and package listing the rest.
	MsgRoots Kind = 1 + iota
	MsgDigests
	MsgListVersions
	MsgFetchRecords
	MsgInstall
	MsgReplicate
	MsgCanPurge
	MsgLevelDigests
	MsgTransfer
	MsgMinBallot
	MsgPending
	MsgSummary
	MsgTransferCompressed
	MsgWatermark // sent only if there are always-writable keys
	MsgListKeys
	_        // Unused
	MsgQuery // covers all buckets of a node
	_        // Unused
	MsgPurge
)

// Status says whether a replica could serve a request about a bucket.
type Status uint8

// The statuses. Their numbers are part of the wire format and must not change.
const (
	StatusOK       Status = iota
	StatusFenced          // the node has another epoch of the bucket, or is not a replica
	StatusUnknown         // a Merkle tree or an index is not available, or a scan met corruption
	StatusTooLarge        // the response would be too large; request less
)

// MaxBuckets is the maximum number of buckets in one request. Receivers reject a longer request, so it is
// part of the wire format.
const MaxBuckets = 4096

// HeaderLen is the length of the header that NewRequest returns.
const HeaderLen = 7

// NewRequest returns the header of a request about one bucket.
func NewRequest(k Kind, b kv.Bucket, epoch kv.Epoch) []byte {
	return AppendBucketRef([]byte{byte(k)}, b, epoch)
}

// BucketRefLen is the length of a bucket and its epoch in a message.
const BucketRefLen = 6

// AppendBucketRef appends a bucket and its epoch.
func AppendBucketRef(dst []byte, b kv.Bucket, epoch kv.Epoch) []byte {
	return wire.AppendU32(wire.AppendU16(dst, uint16(b)), uint32(epoch))
}

// ReadBucketRef reads a bucket and its epoch.
func ReadBucketRef(in *wire.Reader) (kv.Bucket, kv.Epoch) {
	return kv.Bucket(in.U16()), kv.Epoch(in.U32())
}
