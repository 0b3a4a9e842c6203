package transfer

import (
	"slices"

	"unkai/internal/core/wire"
	"unkai/internal/replication/bucketrpc"
)

// The questions, behind their kind, and for all but pending and summary behind the bucket and
// its epoch. A list begins with its length, 4 bytes.
//
//	pending:         of each bucket  2  bucket   4  epoch
//	summary:         of each bucket  2  bucket   4  epoch
//	survey:          1  level
//	transfer:        1  level        list of     records
//	packed:          what transfer has, as a block of S2
//	purged up to:    8  ballot
//	watermark:       8  counter  2  seat
//
// Answers, behind the state but for pending and summary:
//
//	pending:         of each bucket  1  whether it is about to send it, or has not heard of it
//	summary:         of each bucket  1  state    8  root   8  purged up to
//	survey:          1  level    list of     8  sum
//	transfer:        1  whether one could not be taken over
//	                 1  level    list of     8  sum, if a level was asked for; 255 for none
//	purged up to:    nothing more
//	watermark:       nothing more
//
//	record:          1  length, and the key   length as a varint, and a record in the store's format

// Handle answers another node's question. It may wait for this node's disk.
func (m *Migrator) Handle(k bucketrpc.Kind, in *wire.Reader) ([]byte, error) {
	switch k {
	case bucketrpc.MsgPending:
		return m.servePending(in)
	case bucketrpc.MsgSummary:
		return m.serveSummaries(in)
	}
	b, e := bucketrpc.ReadBucketRef(in)
	if in.Failed() || int(b) >= m.Topology().Buckets {
		return nil, wire.ErrMalformed
	}
	// A replica of either set may be asked.
	if route := m.Topology().Route(b); route.Epoch != e || !slices.Contains(route.Members, m.Self) {
		return []byte{byte(bucketrpc.StatusFenced)}, nil
	}
	switch k {
	case bucketrpc.MsgLevelDigests:
		return m.serveSurvey(in, b)
	case bucketrpc.MsgWatermark:
		return m.serveWatermark(in, b)
	case bucketrpc.MsgMinBallot:
		return m.servePurgedUpTo(in, b)
	case bucketrpc.MsgTransfer:
		return m.serveTransfer(in, b, e)
	case bucketrpc.MsgTransferCompressed:
		return m.servePacked(in, b, e)
	default:
		return nil, wire.ErrMalformed
	}
}
