// Package history decides whether a node's state is an old copy. See docs/decisions/recovery.md#old-copies.
//
// # Terms
//
//   - A run is the life of one process on a node's store. Each start has a new one, with a random ID.
//   - A node's progress counts the durable changes on which other nodes rely.
//   - A position is a run and the progress in it. A node reports its position with its messages.
//   - A node's [History] lists its runs, and the progress at which each has ended.
//   - [Evidence] holds the positions that one node knows of another.
//   - A node is an old copy if its history lacks a position that another node knows.
//
// # Invariants
//
//   - A node reports a position only after it is durable, so a crash never makes it an old copy.
//   - A copy cannot catch up with evidence. It starts its own run, which ends the previous one.
//   - A node drops a position from its evidence only after the other node has checked it.
//
// # Limits
//
// A node is an old copy only if another node can show it. These cases escape the check:
//
//   - All nodes are restored at once, so the evidence is restored too.
//   - All holders of the evidence are unreachable. The copy serves until one returns, or until a node that has
//     heard from one does.
//   - Without a peer key, the evidence comes from a host that the copy does not admit. A copy that is alone only
//     pauses while that host dials it. Copies that confirm each other reject the host, and log that they may be
//     old.
//   - No message has followed the missing commit. The copy then equals a node that crashed before that commit. The
//     write is still on W-1 other replicas, and repair spreads it.
//   - The copy lacks only hints, which have no position. It is then at most ten seconds old, because the store
//     commits that often.
//   - The copy lacks only writes that a lazy sync policy had not fsynced, as after a power failure.
//   - A process is reverted with its memory to less than a heartbeat ago, or ends before it connects. It is then
//     detected only if it has fewer commits than the evidence.
//   - A process is reverted with its memory to a time when it was the only replica of a bucket. It serves that bucket
//     until a peer contacts it.
//   - A process is cloned with its memory while it starts. The clone is noticed only when it votes, connects or begins
//     its run.
//   - The copy has started [MaxRuns] times beside members that lack the evidence against it.
//
// If two copies of a directory have both run, each can lack a position of the other. The node is then refilled from
// the other replicas.
package history

import (
	"cmp"
	"encoding/binary"

	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
)

// Run identifies a run. Two copies of a directory start runs with the same Number, but with different IDs.
type Run struct {
	Incarnation kv.Incarnation `json:"incarnation"`
	Number      uint32         `json:"number"` // Counts from 1 in each incarnation
	ID          uint32         `json:"id"`
}

// precedes orders the runs of one history.
func (r Run) precedes(other Run) bool {
	return cmp.Or(cmp.Compare(r.Incarnation, other.Incarnation), cmp.Compare(r.Number, other.Number)) < 0
}

// Progress never decreases within an incarnation.
type Progress struct {
	Commit uint64 `json:"commit,omitempty"` // The store's last fsynced commit
	Votes  uint64 `json:"votes,omitempty"`  // The number of saved votes on the topology
}

func (p Progress) covers(other Progress) bool {
	return p.Commit >= other.Commit && p.Votes >= other.Votes
}

// Position is a point in a node's history. The zero value states nothing.
type Position struct {
	Run
	Progress
	// Received is the number of positions that the node's process has received from the holder of this one. It
	// reveals a process that was reverted with its memory. Such a process continues its run, and its commits can
	// overtake the evidence. Received cannot, because it rises only on a connection that has passed the check.
	Received uint64 `json:"received,omitempty"`
}

// merge returns the later of two positions of one run.
func (p Position) merge(other Position) Position {
	p.Commit = max(p.Commit, other.Commit)
	p.Votes = max(p.Votes, other.Votes)
	p.Received = max(p.Received, other.Received)
	return p
}

// MaxPositionLen is the maximum length of an encoded position.
const MaxPositionLen = 2*binary.MaxVarintLen32 + 4 + 3*binary.MaxVarintLen64

// AppendPosition appends the encoding of p.
func AppendPosition(b []byte, p Position) []byte {
	b = binary.AppendUvarint(b, uint64(p.Incarnation))
	b = binary.AppendUvarint(b, uint64(p.Number))
	b = wire.AppendU32(b, p.ID)
	b = binary.AppendUvarint(b, p.Commit)
	b = binary.AppendUvarint(b, p.Votes)
	return binary.AppendUvarint(b, p.Received)
}

// ReadPosition is the inverse of AppendPosition.
func ReadPosition(in *wire.Reader) (p Position) {
	p.Incarnation = kv.Incarnation(in.Uvarint())
	p.Number = uint32(in.Uvarint())
	p.ID = in.U32()
	p.Commit = in.Uvarint()
	p.Votes = in.Uvarint()
	p.Received = in.Uvarint()
	return p
}
