package gossip

import (
	"encoding/binary"
	"math"

	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
)

// This file defines the rows of the table that members gossip, the rule that merges two versions of a row, and the
// encoding of messages.

// State is the liveness of a member as the cluster sees it.
type State uint8

// The states are ordered by severity. A member returns to Alive by publishing a higher version.
const (
	Alive   State = iota
	Accused       // one monitor reports it missing
	Suspect       // two different monitors report it missing
	Dead
)

// Status is what a member reports about itself.
type Status struct {
	Epoch   kv.Epoch // the member's epoch when it published this status
	Serving bool
	Full    bool // its store rejects writes that need more space
	// Clients is the approximate number of connected clients.
	Clients uint64
	Addr    Address
}

// Address is a member's network address; see datadir.Address. It is empty until one is announced.
type Address struct {
	Peer, Name  string
	AnnouncedAt uint64
}

func (a *Address) hasValidLength() bool {
	return len(a.Peer) <= maxAddrLen && len(a.Name) <= maxAddrLen
}

// needsBroadcast reports whether s differs enough from the previous status to be gossiped.
func (s Status) needsBroadcast(prev Status) bool {
	clientsChanged := s.Clients > 2*prev.Clients || 2*s.Clients < prev.Clients
	addrChanged := s.Addr.Peer != prev.Addr.Peer || s.Addr.Name != prev.Addr.Name
	return clientsChanged || s.Serving != prev.Serving || s.Full != prev.Full || addrChanged
}

// Entry is the gossiped state of one member.
type Entry struct {
	ID      kv.NodeID
	BootID  uint64 // identifies the member's process
	Version uint64 // only the member increments it; the highest version wins
	State   State
	Accuser kv.NodeID // the reporting monitor if State is Accused
	Status  Status
}

// maxVersion is the highest accepted version. It leaves room for increments.
const maxVersion = 1 << 62

// isValid reports whether a member could have sent e.
func (e *Entry) isValid() bool {
	hasValidVersion := e.Version > 0 && e.Version <= maxVersion
	lacksAccuser := e.State == Accused && e.Accuser == 0
	return e.ID != 0 && hasValidVersion && !lacksAccuser && e.Status.Addr.hasValidLength()
}

// mergedWith combines two entries for the same member. It is commutative, associative and
// idempotent, so entries may arrive in any order and more than once.
func (e Entry) mergedWith(o Entry) Entry {
	switch {
	case o.Version != e.Version:
		if o.Version > e.Version {
			return o
		}
	case o.BootID != e.BootID:
		if o.BootID > e.BootID {
			return o
		}
	case o.State == Accused && e.State == Accused && o.Accuser != e.Accuser:
		e.State, e.Accuser = Suspect, 0
	case o.State > e.State:
		return o
	}
	return e
}

// digest hashes the entry. A table's digest is the XOR of these hashes. Two members whose digests keep
// differing start a full sync.
func (e *Entry) digest() uint64 {
	if e.Version == 0 {
		return 0
	}
	return wire.Mix64(uint64(e.ID) ^ wire.Mix64(e.BootID^wire.Mix64(e.Version<<2|uint64(e.State))))
}

// message is the format of both requests and responses.
type message struct {
	fullSync bool // holds the sender's whole table and requests the entries it lacks
	epoch    kv.Epoch
	digest   uint64  // of the sender's whole table
	entries  []Entry // the sender's own entry comes first
}

const (
	headerSize = 1 + 4 + 8 // flags, epoch and digest
	// maxAddrLen limits Address.Peer and Address.Name. The other sizes are those of encoded
	// entries.
	maxAddrLen   = 300
	maxEntrySize = baseEntrySize + 2*(1+maxAddrLen)
	minEntrySize = 8 + 8 + 1 + 1 + 1 + 1 + 1 + 1 + 1 + 1
	// baseEntrySize is the maximum size of an entry without its address strings.
	baseEntrySize = 8 + 8 + 10 + 1 + 5 + 10 + 2 + 2*10 + 8
	// maxEntries limits the entries of a full sync, and with them the size of a valid message.
	maxEntries = 1 << 14
)

// These flags share a byte with the entry's state, which has the two lowest bits.
const (
	flagServing = 4 << iota
	flagFull
)

func (m *message) encode() []byte {
	b := make([]byte, 0, headerSize+len(m.entries)*baseEntrySize)
	b = append(b, wire.FlagIf(m.fullSync, 1))
	b = wire.AppendU32(b, uint32(m.epoch))
	b = wire.AppendU64(b, m.digest)
	for i := range m.entries {
		b = m.entries[i].appendTo(b)
	}
	return b
}

func (e *Entry) maxEncodedSize() int {
	return baseEntrySize + len(e.Status.Addr.Peer) + len(e.Status.Addr.Name)
}

func (e *Entry) appendTo(b []byte) []byte {
	b = wire.AppendU64(wire.AppendU64(b, uint64(e.ID)), e.BootID)
	b = binary.AppendUvarint(b, e.Version)
	b = append(b, byte(e.State)|wire.FlagIf(e.Status.Serving, flagServing)|wire.FlagIf(e.Status.Full, flagFull))
	b = binary.AppendUvarint(b, uint64(e.Status.Epoch))
	b = binary.AppendUvarint(b, e.Status.Clients)
	b = wire.AppendBytes(wire.AppendBytes(b, []byte(e.Status.Addr.Peer)), []byte(e.Status.Addr.Name))
	b = binary.AppendUvarint(b, e.Status.Addr.AnnouncedAt)
	b = append(b, 0) // An unused uvarint
	if e.State == Accused {
		b = wire.AppendU64(b, uint64(e.Accuser))
	}
	return b
}

// decodeMessage parses and validates a message. Its first entry must describe the sender as alive.
func decodeMessage(from kv.NodeID, b []byte) (m message, err error) {
	r := wire.NewReader(b)
	flags := r.U8()
	m.fullSync = flags == 1
	m.epoch = kv.Epoch(r.U32())
	m.digest = r.U64()
	if flags > 1 || r.Len() > maxEntries*maxEntrySize {
		r.Fail()
	}
	m.entries = make([]Entry, 0, r.Len()/minEntrySize)
	for r.Len() > 0 {
		e := Entry{ID: kv.NodeID(r.U64()), BootID: r.U64(), Version: r.Uvarint()}
		bits := r.U8()
		epoch := r.Uvarint()
		e.State = State(bits & 3)
		e.Status = Status{
			Epoch: kv.Epoch(epoch), Serving: bits&flagServing != 0, Full: bits&flagFull != 0, Clients: r.Uvarint(),
		}
		e.Status.Addr = Address{Peer: string(r.Bytes()), Name: string(r.Bytes()), AnnouncedAt: r.Uvarint()}
		r.Uvarint() // Unused
		if e.State == Accused {
			e.Accuser = kv.NodeID(r.U64())
		}
		hasUnknownFlag := bits >= 2*flagFull
		if hasUnknownFlag || epoch > math.MaxUint32 || !e.isValid() {
			r.Fail()
		}
		m.entries = append(m.entries, e)
	}
	if len(m.entries) == 0 || m.entries[0].ID != from || m.entries[0].State != Alive {
		r.Fail()
	}
	return m, r.Finish()
}
