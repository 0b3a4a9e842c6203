package transfer

import (
	"unkai/internal/replication/bucketrpc"
)

// These requests copy a migrating bucket to its joining replicas. MsgPending checks whether another replica is
// about to send the bucket. MsgSummary and MsgLevelDigests compare Merkle trees, and MsgTransfer carries the
// records. MsgMinBallot and MsgWatermark carry the bucket's purge.Bounds.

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

// RegisterHandlers adds the handlers of transfer requests to mux.
func (m *Migrator) RegisterHandlers(mux bucketrpc.Mux) {
	mux[bucketrpc.MsgPending] = m.handlePending
	mux[bucketrpc.MsgSummary] = m.handleSummary
	mux[bucketrpc.MsgLevelDigests] = m.Fence(m.IsMember, m.handleLevelDigests)
	mux[bucketrpc.MsgWatermark] = m.Fence(m.IsMember, m.handleWatermark)
	mux[bucketrpc.MsgMinBallot] = m.Fence(m.IsMember, m.handleMinBallot)
	mux[bucketrpc.MsgTransfer] = m.Fence(m.IsMember, m.handleTransfer)
	mux[bucketrpc.MsgTransferCompressed] = m.Fence(m.IsMember, m.handleTransferCompressed)
}
