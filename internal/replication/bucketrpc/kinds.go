package bucketrpc

import (
	"unkai"
	"unkai/internal/core/wire"
)

// Kind is what a question asks for; it is the first byte. Those about one bucket go on with
// its number, 2 bytes, and its epoch, 4 bytes; see About. The others have a list of such
// pairs. Answers about one bucket begin with a State. The rest of a message belongs to those
// who ask: package repair up to MsgCanPurge, package transfer from MsgLevelDigests on, package listing
// from MsgListKeys on.
type Kind uint8

// The questions. Their numbers are released.
const (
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
	MsgWatermark // only where there are always writable keys
	MsgListKeys  // earlier releases call this one and the next malformed
	MsgKeyDigests
	MsgQuery   // of all buckets of a node at once; from level 2 on
	MsgChanges // from level 3 on
)

// Status is how a replica stands to a question about a bucket.
type Status uint8

// The states. Their numbers are released.
const (
	StatusOK       Status = iota
	StatusFenced          // it knows another epoch of the bucket, or does not hold it
	StatusUnknown         // it has not counted the bucket yet
	StatusTooLarge        // the answer would be; ask for less
)

// MaxBuckets is about how many buckets a question may be.
const MaxBuckets = 4096

// HeaderLen is how long what About gives is.
const HeaderLen = 7

// NewRequest begins a question about one bucket.
func NewRequest(k Kind, b unkai.Bucket, e unkai.Epoch) []byte {
	return AppendBucketRef([]byte{byte(k)}, b, e)
}

// BucketRefLen is the length of a bucket and its epoch in a message.
const BucketRefLen = 6

// AppendBucketRef appends a bucket and its epoch.
func AppendBucketRef(q []byte, b unkai.Bucket, e unkai.Epoch) []byte {
	return wire.AppendU32(wire.AppendU16(q, uint16(b)), uint32(e))
}

// ReadBucketRef reads a bucket and its epoch.
func ReadBucketRef(in *wire.Reader) (unkai.Bucket, unkai.Epoch) {
	return unkai.Bucket(in.U16()), unkai.Epoch(in.U32())
}

// Dispatch gives a question to who answers it.
func Dispatch(question []byte, list, transfer, repair func(k Kind, in *wire.Reader) ([]byte, error)) ([]byte, error) {
	in := wire.NewReader(question)
	switch k := Kind(in.U8()); {
	case k >= MsgListKeys:
		return list(k, in)
	case k >= MsgLevelDigests:
		return transfer(k, in)
	default:
		return repair(k, in)
	}
}
