package gossip

import (
	"encoding/binary"

	"unkai"
	"unkai/internal/core/wire"
)

// State is what the members hold of one.
type State uint8

// The states, the worse ones later. A member has its way back by a higher version.
const (
	Alive   State = iota
	Accused       // by one that watches it
	Suspect       // by two
	Dead
)

// Status is what a member says of itself.
type Status struct {
	Epoch   unkai.Epoch // that it knew when it said so
	Serving bool
	Full    bool // its store refuses growth
	// Clients are connected to it, about.
	Clients uint64
	Addr    Address
}

// Address is where a member is found: see directory.Address. It is empty while it says none.
type Address struct {
	Peer, Name                   string
	AnnouncedAt, PrevAnnouncedAt uint64
}

// fits reports whether a place is no longer than one may be.
func (p *Address) fits() bool { return len(p.Peer) <= maxPlace && len(p.Name) <= maxPlace }

// isNews reports whether the others have to hear of a word that was another one before.
func (w Status) isNews(before Status) bool {
	many := w.Clients > 2*before.Clients || 2*w.Clients < before.Clients
	return many || w.Serving != before.Serving || w.Full != before.Full || w.Addr.Peer != before.Addr.Peer || w.Addr.Name != before.Addr.Name
}

// Entry is what is known of a member.
type Entry struct {
	ID      unkai.NodeID
	BootID  uint64 // of its process
	Version uint64 // raised by the member alone; the highest counts
	State   State
	Accuser unkai.NodeID // who accuses it, if one does
	Status  Status
}

// maxVersion bounds what is believed, so that it can still rise.
const maxVersion = 1 << 62

// merged is what is known after another entry of the same member was heard. In whatever order
// entries come, and however often, the outcome is the same.
func (e Entry) merged(o Entry) Entry {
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

// sum stands for an entry in the checksum of a table.
func (e *Entry) sum() uint64 {
	if e.Version == 0 {
		return 0
	}
	return mix(uint64(e.ID) ^ mix(e.BootID^mix(e.Version<<2|uint64(e.State))))
}

// mix is a permutation of 64 bits in which each bit depends on all (splitmix64).
func mix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// message is what members send each other, as question and as answer.
type message struct {
	whole   bool // it has all that the sender knows, and wants what that lacks
	epoch   unkai.Epoch
	sum     uint64  // of all that the sender knows
	entries []Entry // the sender's own comes first
}

const (
	headSize = 1 + 4 + 8
	// maxPlace bounds an address, and a name; maxEntry is the length of the longest entry, and
	// minEntry that of the shortest.
	maxPlace = 300
	maxEntry = usualEntry + 2*(1+maxPlace)
	minEntry = 8 + 8 + 1 + 1 + 1 + 1 + 1 + 1 + 1 + 1
	// usualEntry is the length of one without its place, at most.
	usualEntry = 8 + 8 + 10 + 1 + 5 + 10 + 2 + 2*10 + 8
	// mostEntries bounds a message.
	mostEntries = 1 << 14
)

// The bits of an entry beside its state.
const (
	serves = 4 << iota
	full
)

func (m *message) encode() []byte {
	b := make([]byte, 0, headSize+len(m.entries)*usualEntry)
	b = append(b, bit(m.whole, 1))
	b = wire.AppendU32(b, uint32(m.epoch))
	b = wire.AppendU64(b, m.sum)
	for i := range m.entries {
		b = m.entries[i].append(b)
	}
	return b
}

// size is the length of the entry in a message, at most.
func (e *Entry) size() int {
	return usualEntry + len(e.Status.Addr.Peer) + len(e.Status.Addr.Name)
}

func bit(set bool, value byte) byte {
	if set {
		return value
	}
	return 0
}

func (e *Entry) append(b []byte) []byte {
	b = wire.AppendU64(wire.AppendU64(b, uint64(e.ID)), e.BootID)
	b = binary.AppendUvarint(b, e.Version)
	b = append(b, byte(e.State)|bit(e.Status.Serving, serves)|bit(e.Status.Full, full))
	b = binary.AppendUvarint(b, uint64(e.Status.Epoch))
	b = binary.AppendUvarint(b, e.Status.Clients)
	b = wire.AppendBytes(wire.AppendBytes(b, []byte(e.Status.Addr.Peer)), []byte(e.Status.Addr.Name))
	b = binary.AppendUvarint(binary.AppendUvarint(b, e.Status.Addr.AnnouncedAt), e.Status.Addr.PrevAnnouncedAt)
	if e.State == Accused {
		b = wire.AppendU64(b, uint64(e.Accuser))
	}
	return b
}

// decode reads a message of a member.
func decode(from unkai.NodeID, b []byte) (m message, err error) {
	r := wire.NewReader(b)
	flags := r.U8()
	m.whole = flags == 1
	m.epoch, m.sum = unkai.Epoch(r.U32()), r.U64()
	if flags > 1 || r.Len() > mostEntries*maxEntry {
		r.Fail()
	}
	m.entries = make([]Entry, 0, r.Len()/minEntry)
	for r.Len() > 0 {
		e := Entry{ID: unkai.NodeID(r.U64()), BootID: r.U64(), Version: r.Uvarint()}
		bits, epoch := r.U8(), r.Uvarint()
		e.State = State(bits & 3)
		e.Status = Status{Epoch: unkai.Epoch(epoch), Serving: bits&serves != 0, Full: bits&full != 0, Clients: r.Uvarint()}
		e.Status.Addr = Address{Peer: string(r.Bytes()), Name: string(r.Bytes()), AnnouncedAt: r.Uvarint(), PrevAnnouncedAt: r.Uvarint()}
		if e.State == Accused {
			e.Accuser = unkai.NodeID(r.U64())
		}
		if e.ID == 0 || e.Version == 0 || e.Version > maxVersion || bits >= 2*full || epoch > 1<<32-1 || e.State == Accused && e.Accuser == 0 || !e.Status.Addr.fits() {
			r.Fail()
		}
		m.entries = append(m.entries, e)
	}
	if len(m.entries) == 0 || m.entries[0].ID != from || m.entries[0].State != Alive {
		r.Fail()
	}
	return m, r.Finish()
}
