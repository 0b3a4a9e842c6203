package hold

import (
	"bytes"
	"encoding/binary"

	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
)

// message is the request of a peer.MsgHold. Its encoding has 1 byte for the kind, 8 for the ID, 4 for the epoch, the
// prefixes if the kind has the bit hasPrefixes, and 8 bytes for each hash. The response is a status of 1 byte.
type message struct {
	kind   kind
	id     id       // Except for a wait
	epoch  kv.Epoch // Of the topology in which the sender has chosen the replicas; for msgPlace and waits
	hashes []uint64 // For msgPlace and waits
	// prefixes is a list in the encoding of wire.AppendBytes. For msgPlace it has the Key.name of each hash, and for
	// msgAwaitBuckets the prefixes of the listing. If it is empty, as always below topology.HeldNamesLevel, the
	// keys can have any prefix.
	prefixes []byte
}

type kind uint8

const (
	msgPlace kind = 1 + iota
	msgRenew
	msgRelease
	msgAwait
	msgAwaitBuckets // Each hash stands for its bucket
)

const hasPrefixes = 0x80

func (k kind) isWait() bool { return k == msgAwait || k == msgAwaitBuckets }

type status uint8

const (
	statusOK       status = iota
	statusOutdated        // The sender has missed a change of the replicas. A hold is placed anyway.
	statusBroken          // The released hold had already ended

	// These are not sent.
	statusFailed
	statusPending
)

var statusBodies = [...][]byte{{byte(statusOK)}, {byte(statusOutdated)}, {byte(statusBroken)}}

const (
	headerLen = 1 + 8 + 4
	hashLen   = 8
)

func (m *message) encode() []byte {
	b := make([]byte, 0, headerLen+binary.MaxVarintLen32+len(m.prefixes)+hashLen*len(m.hashes))
	b = append(b, byte(m.kind))
	b = wire.AppendU64(b, uint64(m.id))
	b = wire.AppendU32(b, uint32(m.epoch))
	if len(m.prefixes) > 0 {
		b[0] |= hasPrefixes
		b = wire.AppendBytes(b, m.prefixes)
	}
	for _, hash := range m.hashes {
		b = wire.AppendU64(b, hash)
	}
	return b
}

func readMessage(b []byte) (m message, err error) {
	r := wire.NewReader(b)
	m.kind = kind(r.U8())
	m.id = id(r.U64())
	m.epoch = kv.Epoch(r.U32())
	if m.kind&hasPrefixes != 0 {
		m.kind &^= hasPrefixes
		m.prefixes = bytes.Clone(r.Bytes())
	}
	m.hashes = make([]uint64, r.Len()/hashLen)
	for i := range m.hashes {
		m.hashes[i] = r.U64()
	}
	// Only a wait has no ID. restartID is 0, and is reserved for the holds of the receiver's previous process.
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
