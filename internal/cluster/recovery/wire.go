package recovery

import (
	"unkai/internal/core/kv"
	"unkai/internal/core/purge"
	"unkai/internal/core/wire"
	"unkai/internal/store"
)

// action is the first byte of a peer.MsgRecovery request.
type action uint8

const (
	actionVerify action = 1 // Check that a page is readable, and return only where it ends
	actionRead   action = 2 // Return a page
	actionWrite  action = 3 // Replace records, and then raise the bucket's bounds
)

// message is a request or response of peer.MsgRecovery, with which a RecordServer reads and writes the records of
// another node. The fields are encoded in this order.
type message struct {
	action    action
	requestID uint64 // disaster.Request.ID, or 0 for a verification outside a recovery
	bucket    kv.Bucket
	// hash is the first hash of a page in a request, and the last that it covers in a response.
	hash    uint64
	bounds  purge.Bounds // The bounds that actionWrite raises
	entries []byte       // See appendEntry
}

func (m *message) encode() []byte {
	b := wire.AppendU64([]byte{byte(m.action)}, m.requestID)
	b = wire.AppendU16(b, uint16(m.bucket))
	b = wire.AppendU64(b, m.hash)
	b = wire.AppendU64(b, uint64(m.bounds.MinBallot))
	b = wire.AppendU64(b, m.bounds.Watermark.Counter)
	b = wire.AppendU16(b, uint16(m.bounds.Watermark.Seat))
	return wire.AppendBytes(b, m.entries)
}

func decodeMessage(b []byte) (message, error) {
	in := wire.NewReader(b)
	m := message{
		action:    action(in.U8()),
		requestID: in.U64(),
		bucket:    kv.Bucket(in.U16()),
		hash:      in.U64(),
		bounds: purge.Bounds{
			MinBallot: kv.Ballot(in.U64()),
			Watermark: kv.Watermark{Counter: in.U64(), Seat: kv.Seat(in.U16())},
		},
		entries: in.Bytes(),
	}
	return m, in.Finish()
}

// appendEntry appends a hash, a key and a record in the store's format. A record without a ballot
// is left empty, and stands for the removal of an always-writable record.
func appendEntry(b []byte, e *store.Entry) []byte {
	b = wire.AppendBytes(wire.AppendU64(b, e.Hash), e.Key)
	if e.Record.Ballot == 0 {
		return wire.AppendBytes(b, nil)
	}
	return wire.AppendBytes(b, store.AppendRecord(nil, e.Key, &e.Record))
}

// decodeEntries returns entries that alias b.
func decodeEntries(b []byte) (out []store.Entry, err error) {
	in := wire.NewReader(b)
	for in.Len() > 0 && !in.Failed() {
		e := store.Entry{Hash: in.U64(), Key: in.Bytes()}
		if record := in.Bytes(); len(record) > 0 {
			if e.Record, err = store.DecodeRecord(e.Key, record); err != nil {
				return nil, err
			}
		}
		out = append(out, e)
	}
	return out, in.Finish()
}
