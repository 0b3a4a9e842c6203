package hold

import (
	"unkai"
	"unkai/internal/core/wire"
)

// message is the request of a peer.MsgHold, which requires feature level 10. Its encoding has 1 byte for the kind, 8
// for the ID, 4 for the epoch, and 8 for each hash. The response is a status of 1 byte.
type message struct {
	kind   kind
	id     id          // Except for a wait
	epoch  unkai.Epoch // Of the topology in which the sender has chosen the replicas; for msgPlace and waits
	hashes []uint64    // For msgPlace and waits
}

type kind uint8

const (
	msgPlace kind = 1 + iota
	msgRenew
	msgRelease
	msgAwait
	msgAwaitBuckets // Each hash stands for its bucket
)

func (k kind) isWait() bool { return k == msgAwait || k == msgAwaitBuckets }

type status uint8

const (
	statusOK       status = iota
	statusOutdated        // The sender has missed a change of the replicas. A hold is placed anyway.
	statusBroken          // The released hold had already ended

	// These are not sent.
	statusFailed
	statusPending
	statusSpare // The request has not been sent; see spares.go
)

var statusBodies = [...][]byte{{byte(statusOK)}, {byte(statusOutdated)}, {byte(statusBroken)}}

const (
	headerLen = 1 + 8 + 4
	hashLen   = 8
)

func (m *message) encode() []byte {
	b := make([]byte, 0, headerLen+hashLen*len(m.hashes))
	b = append(b, byte(m.kind))
	b = wire.AppendU64(b, uint64(m.id))
	b = wire.AppendU32(b, uint32(m.epoch))
	for _, hash := range m.hashes {
		b = wire.AppendU64(b, hash)
	}
	return b
}

func readMessage(b []byte) (m message, err error) {
	r := wire.NewReader(b)
	m.kind = kind(r.U8())
	m.id = id(r.U64())
	m.epoch = unkai.Epoch(r.U32())
	m.hashes = make([]uint64, r.Len()/hashLen)
	for i := range m.hashes {
		m.hashes[i] = r.U64()
	}
	lacksID := m.id == restartID && !m.kind.isWait()
	if m.kind < msgPlace || m.kind > msgAwaitBuckets || lacksID {
		r.Fail()
	}
	return m, r.Finish()
}

func readStatus(b []byte) status {
	if len(b) != 1 || int(b[0]) >= len(statusBodies) {
		return statusFailed
	}
	return status(b[0])
}
