package transfer

import (
	"slices"

	"unkai/internal/core/wire"
	"unkai/internal/replication/bucketrpc"
)

// Request formats, with sizes in bytes. A request starts with its kind. All but MsgPending and
// MsgSummary continue with a bucket and its epoch. A list starts with a 4-byte length.
//
//	MsgPending:            per bucket: 2 bucket, 4 epoch
//	MsgSummary:            per bucket: 2 bucket, 4 epoch
//	MsgLevelDigests:       1 level
//	MsgTransfer:           1 level (255 for no digests), list of records
//	MsgTransferCompressed: the body of MsgTransfer as an S2 block
//	MsgMinBallot:          8 ballot
//	MsgWatermark:          8 counter, 2 seat
//
// Response formats. All but MsgPending and MsgSummary start with a status.
//
//	MsgPending:      per bucket: 1 sendStatus
//	MsgSummary:      per bucket: 1 status, 8 root digest, 8 minimum ballot
//	MsgLevelDigests: 1 level, list of 8-byte digests
//	MsgTransfer:     1 whether an install failed; if digests were requested,
//	                 1 level and a list of 8-byte digests, or 255 if there are none
//	MsgMinBallot, MsgWatermark: only the status
//
// A record is a 1-byte key length, the key, a varint length and the store's record encoding.

// Handle serves a transfer request from another node. It may block on the local disk and on other
// nodes.
func (m *Migrator) Handle(k bucketrpc.Kind, in *wire.Reader) ([]byte, error) {
	switch k {
	case bucketrpc.MsgPending:
		return m.handlePending(in)
	case bucketrpc.MsgSummary:
		return m.handleSummary(in)
	}
	b, epoch := bucketrpc.ReadBucketRef(in)
	if in.Failed() || int(b) >= m.Topology().Buckets {
		return nil, wire.ErrMalformed
	}
	// Both current and joining replicas serve these requests.
	if route := m.Topology().Route(b); route.Epoch != epoch || !slices.Contains(route.Members, m.Self) {
		return []byte{byte(bucketrpc.StatusFenced)}, nil
	}
	switch k {
	case bucketrpc.MsgLevelDigests:
		return m.handleLevelDigests(in, b)
	case bucketrpc.MsgWatermark:
		return m.handleWatermark(in, b)
	case bucketrpc.MsgMinBallot:
		return m.handleMinBallot(in, b)
	case bucketrpc.MsgTransfer:
		return m.handleTransfer(in, b, epoch)
	case bucketrpc.MsgTransferCompressed:
		return m.handleTransferCompressed(in, b, epoch)
	default:
		return nil, wire.ErrMalformed
	}
}
