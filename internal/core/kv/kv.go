// Package kv defines the types that all parts of Unkai share. It depends on no other package of the module.
//
// The types fall into three kinds:
//   - Op, Result, Batch and Item describe operations on single keys.
//   - List, Page and Count describe key listings and index queries.
//   - NodeID, Epoch, Bucket, Seat and Ballot identify nodes, topology versions, partitions and
//     Paxos proposals.
//
// Package core/command defines the effect of an Op, and the meta protocol's terms: stale, recache, vivify and retouch.
// Package core/terms defines explicit terms and raw values, and package core/hashtag groups and their members.
package kv

import (
	"fmt"
	"strconv"
)

// Limits and defaults that are the same in every cluster.
const (
	// MaxKeyLen is the maximum key length in bytes, as in memcached.
	MaxKeyLen = 250
	// MaxValueLen is the upper bound of the configurable value size limit, in bytes.
	MaxValueLen = 64 << 20
	// MaxBeside is the maximum number of siblings in Op.Beside.
	MaxBeside = 255
	// DefaultBuckets is the default number of buckets in a new cluster.
	DefaultBuckets = 1024
)

// NodeID permanently identifies a node, even if its address changes. It is chosen at random when
// the node's data directory is created. Zero means no node.
type NodeID uint64

// String formats the ID as 16 hexadecimal digits.
func (id NodeID) String() string { return fmt.Sprintf("%016x", uint64(id)) }

// ParseNodeID parses the output of NodeID.String.
func ParseNodeID(s string) (NodeID, error) {
	n, err := strconv.ParseUint(s, 16, 64)
	if err != nil || len(s) != 16 || n == 0 {
		return 0, fmt.Errorf("invalid node ID %q: must be 16 hexadecimal digits, not all zero", s)
	}
	return NodeID(n), nil
}

// Incarnation counts a node's lives. It increases whenever the node's data is lost, restored or
// wiped, because the node then no longer remembers its earlier Paxos promises.
type Incarnation uint32

// Epoch is the version number of the cluster topology. The first epoch is 1.
type Epoch uint32

// Bucket is the index of a partition: one of the equal ranges of the hash space. It is the unit of
// placement, repair and transfer. The number of buckets in a cluster is a fixed power of two, at
// most 65,536.
type Bucket uint16

// Seat is the Paxos proposer ID of one incarnation of one node. It stands in for the node ID and
// the incarnation, so that a Ballot fits in 64 bits. The topology assigns seats and never reuses
// one. Zero is never assigned.
type Seat uint16

// Ballot is a Paxos proposal number. The versions of a strong key are ordered by epoch, and then by ballot.
// The upper 48 bits are a counter and the lower 16 are the coordinator's Seat. Two coordinators therefore
// never use the same ballot, and a coordinator never reuses a ballot for the same key. Zero sorts before
// every real ballot.
type Ballot uint64

// MakeBallot returns the ballot with the given counter and seat.
func MakeBallot(counter uint64, s Seat) Ballot { return Ballot(counter<<16 | uint64(s)) }

// Counter returns the ballot's counter, a logical timestamp.
func (b Ballot) Counter() uint64 { return uint64(b) >> 16 }

// Seat returns the seat of the ballot's proposer.
func (b Ballot) Seat() Seat { return Seat(b) }

// Stride is the distance of a new ballot's counter from the highest that its proposer has seen. The
// counters in between supply the CAS uniques of the writes that share a round.
const Stride = 1024

// Heir returns the highest ballot of the same seat's next round. A replica that accepts at b also
// promises b.Heir(), so that the next round can skip the prepare phase.
func (b Ballot) Heir() Ballot { return MakeBallot(b.Counter()+Stride, b.Seat()) }

// Watermark is a per-bucket bound on the ballots of always-writable keys. It covers the ballots
// whose counter and seat are both at most its own. Every replica of the bucket has merged the
// writes that it covers. The seat excludes nodes that join later, whose clocks may be slow.
// A watermark only advances, and it covers everything that earlier watermarks covered.
type Watermark struct {
	Counter uint64
	Seat    Seat
}

// Covers reports whether b is at or below the watermark.
func (w Watermark) Covers(b Ballot) bool { return b.Counter() <= w.Counter && b.Seat() <= w.Seat }

// Max returns the higher of the two watermarks.
func (w Watermark) Max(o Watermark) Watermark {
	if o.Counter > w.Counter || (o.Counter == w.Counter && o.Seat > w.Seat) {
		return o
	}
	return w
}

// String formats the ballot as "counter.seat".
func (b Ballot) String() string { return fmt.Sprintf("%d.%d", b.Counter(), b.Seat()) }

// Item is the client-visible state of a key: its value and metadata.
type Item struct {
	Value  []byte
	Flags  uint32
	Expiry int64  // Expiration time in Unix milliseconds; 0 means never
	CAS    uint64 // CAS unique; 0 if there is no item. Only Op.NewCAS can repeat one for the same key
	Stale  bool   // The value was invalidated (meta protocol)
	Won    bool   // A client has won the right to recache the item (meta protocol)
}

// Exists reports whether the key has an item.
func (it *Item) Exists() bool { return it.CAS != 0 }
