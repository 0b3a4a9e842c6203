package hashtag

import (
	"bytes"
	"errors"
	"slices"

	"unkai/internal/core/errcode"
	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
)

// Flags are the client flags of a group's record.
const Flags uint32 = 0x52475331 // "RGS1"

// The value of a group's record is a header followed by the members. docs/reference/FORMATS.md lists the
// fields. They have fixed sizes, so the size of a group is known before the coordinator assigns CAS uniques.
const (
	format = 1
	// HeaderLen is the size of the format and the loss epoch.
	HeaderLen = 1 + 4
	// memberOverhead is the size of a member's key length, bits, CAS unique, flags, expiration time and
	// value length.
	memberOverhead = 1 + 1 + 8 + 4 + 8 + 4
)

// The bits of a member. They hold [kv.Item.Stale] and [kv.Item.Won].
const (
	bitStale = 1 << iota
	bitWon
)

// Errors of groups.
var (
	// ErrMalformed means that a record is not a group of a format that this release knows.
	ErrMalformed = errors.New("the record of this key's hash tag is not a valid group")
	// ErrTooLarge rejects a write that would make a group exceed the maximum value size.
	ErrTooLarge = errcode.New(errcode.ValueTooLarge, TooLargeText)
)

// TooLargeText is the text of ErrTooLarge. Memcached clients recognize the error by it.
const TooLargeText = "the keys with this hash tag would exceed --max-value together"

// Member is one key of a group.
type Member struct {
	// Key is the whole stored key, including its scope.
	Key []byte
	// Item has a raw value. In a group that replaces a record, a CAS unique of 0 marks a changed member. The
	// coordinator assigns the unique.
	Item kv.Item
}

// MemberSize returns the number of bytes that a member adds to its group.
func MemberSize(key []byte, valueLen int) int { return memberOverhead + len(key) + valueLen }

// HasExpired reports whether the member's TTL has ended at now, in Unix milliseconds.
func (m *Member) HasExpired(now int64) bool { return m.Item.Expiry != 0 && m.Item.Expiry <= now }

// Group is the decoded value of a group's record. A group without members has no record.
type Group struct {
	// Members are sorted by key, and each key occurs once.
	Members []Member
	// LossEpoch is the cluster's topology.DataLoss.Epoch if a member may have been deleted since that loss
	// of data. It replaces the members' tombstones, which keep the merge of a backup from undoing deletes.
	LossEpoch kv.Epoch
}

// Decode returns the group in a record. Its keys and values alias the record's value.
func Decode(record *kv.Item) (Group, error) {
	const usualMembers = 4
	r := wire.NewReader(record.Value)
	if record.Flags != Flags || r.U8() != format {
		return Group{}, ErrMalformed
	}
	g := Group{LossEpoch: kv.Epoch(r.U32()), Members: make([]Member, 0, usualMembers)}
	var previous []byte
	for r.Len() > 0 {
		m := readMember(r)
		if bytes.Compare(previous, m.Key) >= 0 { // Also rejects an empty key
			r.Fail()
		}
		previous = m.Key
		g.Members = append(g.Members, m)
	}
	if r.Failed() {
		return Group{}, ErrMalformed
	}
	return g, nil
}

func readMember(r *wire.Reader) (m Member) {
	m.Key = r.Key()
	bits := r.U8()
	m.Item.Stale = bits&bitStale != 0
	m.Item.Won = bits&bitWon != 0
	m.Item.CAS = r.U64()
	m.Item.Flags = r.U32()
	m.Item.Expiry = int64(r.U64())
	m.Item.Value = r.Next(int(r.U32()))
	return m
}

// Append appends the value of the group's record.
func (g *Group) Append(dst []byte) []byte {
	dst = slices.Grow(dst, g.Size())
	dst = append(dst, format)
	dst = wire.AppendU32(dst, uint32(g.LossEpoch))
	for i := range g.Members {
		m := &g.Members[i]
		dst = wire.AppendKey(dst, m.Key)
		dst = append(dst, wire.FlagIf(m.Item.Stale, bitStale)|wire.FlagIf(m.Item.Won, bitWon))
		dst = wire.AppendU64(dst, m.Item.CAS)
		dst = wire.AppendU32(dst, m.Item.Flags)
		dst = wire.AppendU64(dst, uint64(m.Item.Expiry))
		dst = wire.AppendU32(dst, uint32(len(m.Item.Value)))
		dst = append(dst, m.Item.Value...)
	}
	return dst
}

// Size returns the number of bytes that Append appends.
func (g *Group) Size() int {
	size := HeaderLen
	for i := range g.Members {
		size += MemberSize(g.Members[i].Key, len(g.Members[i].Item.Value))
	}
	return size
}

// Expiry returns the expiration time of the record, which is that of its last member to expire.
func (g *Group) Expiry() (latest int64) {
	for i := range g.Members {
		expiry := g.Members[i].Item.Expiry
		if expiry == 0 {
			return 0
		}
		if i == 0 || expiry > latest {
			latest = expiry
		}
	}
	return latest
}

func (g *Group) search(key []byte) (position int, found bool) {
	return slices.BinarySearchFunc(g.Members, key, func(m Member, key []byte) int { return bytes.Compare(m.Key, key) })
}

// Get returns the item of a key, or the zero Item if the key is not a member.
func (g *Group) Get(key []byte) kv.Item {
	if i, found := g.search(key); found {
		return g.Members[i].Item
	}
	return kv.Item{}
}

// Put adds or replaces a member.
func (g *Group) Put(key []byte, item kv.Item) {
	if i, found := g.search(key); found {
		g.Members[i].Item = item
	} else {
		g.Members = slices.Insert(g.Members, i, Member{Key: key, Item: item})
	}
}

// Remove removes a key if it is a member.
func (g *Group) Remove(key []byte) {
	if i, found := g.search(key); found {
		g.Members = slices.Delete(g.Members, i, i+1)
	}
}

// RemoveExpired removes the members that have expired at now, and reports whether there were any.
func (g *Group) RemoveExpired(now int64) bool {
	before := len(g.Members)
	g.Members = slices.DeleteFunc(g.Members, func(m Member) bool { return m.HasExpired(now) })
	return len(g.Members) < before
}

// Fits reports whether a write may change the size of a group from before to after. A group may always
// shrink, so that deletes still work after an operator has lowered the limit.
func Fits(before, after, limit int) bool { return after <= max(before, limit) }
