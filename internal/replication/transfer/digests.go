package transfer

import (
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/replica"
	"unkai/internal/peer"
	"unkai/internal/replication/bucketrpc"
)

// The sender of a migrating bucket compares one level of the members' Merkle trees to find the records that the new
// replicas lack. Level n has 2^n tree nodes, and each covers an equal range of key hashes. A parent's digest is the
// sum of its children's, so a deeper level can be folded into a coarser one.

// maxLevel is the deepest Merkle tree level that can be requested. Its digests take 512 KiB.
const maxLevel = 16

// replicaDigests holds one level of the Merkle tree of each member of a migrating bucket. The
// digests cover only durable data.
type replicaDigests struct {
	self    int        // this node's index among the members
	level   int        // of the tree; 0 is the root
	digests [][]uint64 // by member; nil if it is unreachable or returned none
	// levels holds each member's level until all digests are folded to the same one.
	levels []int
}

// matchingMembers returns the members whose digest of tree node n equals the local one.
func (s *replicaDigests) matchingMembers(n uint32) (m quorum.Mask) {
	for i, digests := range s.digests {
		if digests != nil && digests[n] == s.digests[s.self][n] {
			m = m.With(i)
		}
	}
	return m
}

// foldDigests turns the digests of a level into those of its parent level, in place.
func foldDigests(digests []uint64) []uint64 {
	for i := range len(digests) / 2 {
		digests[i] = digests[2*i] + digests[2*i+1]
	}
	return digests[:len(digests)/2]
}

func newReplicaDigests(self kv.NodeID, route *topology.Route, level int) *replicaDigests {
	n := len(route.Members)
	return &replicaDigests{
		self: slices.Index(route.Members, self), level: level, digests: make([][]uint64, n), levels: make([]int, n),
	}
}

// collectDigests returns the digests of this node and of the selected members that are reachable. A
// failed call is an error only for a member of the joining set, because a subset of the current
// replicas may be enough.
//
// It reuses the digests in cached, which may be nil, if they are at the requested level. It fetches
// coarser ones again: a tree that was folded while nearly empty can now provide a deeper level.
func (m *Migrator) collectDigests(
	ctx context.Context, b kv.Bucket, route *topology.Route, selected quorum.Mask, level int, cached *replicaDigests,
) (*replicaDigests, error) {
	s := newReplicaDigests(m.Self, route, level)
	levels := s.levels
	allMembers := quorum.FirstN(len(route.Members))
	errs := bucketrpc.CallReplicas(route.Members, allMembers, func(i int, id kv.NodeID) (err error) {
		switch {
		case i == s.self:
			levels[i], s.digests[i], err = m.localDigests(ctx, b, level)
		case cached != nil && cached.digests[i] != nil && cached.levels[i] == level:
			levels[i], s.digests[i] = cached.levels[i], cached.digests[i]
		case id != 0 && selected.Has(i) && m.isUp(id): // ID 0 is a replica that was removed or lost its data
			levels[i], s.digests[i], err = m.fetchDigests(ctx, id, b, route.Epoch, level)
		}
		return err
	})
	for i, err := range errs {
		if err != nil && (i == s.self || route.Write.Joining.Members.Has(i)) {
			return nil, err
		}
		if s.digests[i] != nil {
			s.level = min(s.level, levels[i])
		}
	}
	for i := range s.digests {
		for s.digests[i] != nil && levels[i] > s.level {
			s.digests[i] = foldDigests(s.digests[i])
			levels[i]--
		}
	}
	return s, nil
}

func (m *Migrator) fetchDigests(
	ctx context.Context, to kv.NodeID, b kv.Bucket, e kv.Epoch, level int,
) (int, []uint64, error) {
	levelRequest := append(bucketrpc.NewRequest(bucketrpc.MsgLevelDigests, b, e), byte(level))
	in, err := bucketrpc.CheckResponse(m.Call(ctx, to, levelRequest))
	if err != nil {
		return 0, nil, err
	}
	return readDigests(in, level)
}

// noDigests replaces the level in a message that requests or carries no digests.
const noDigests = 0xff

func appendDigests(b []byte, level int, digests []uint64) []byte {
	return wire.AppendList(append(slices.Grow(b, 5+8*len(digests)), byte(level)), digests, wire.AppendU64)
}

// readDigests decodes the digests that end a message, and returns their level. That level must not
// be deeper than the requested one.
func readDigests(in *wire.Reader, level int) (int, []uint64, error) {
	actualLevel := int(in.U8())
	digests := wire.ReadList(in, 8, 1<<maxLevel, in.U64)
	if err := in.Finish(); err != nil || actualLevel > level || len(digests) != 1<<actualLevel {
		return 0, nil, errors.Join(wire.ErrMalformed, err)
	}
	return actualLevel, digests, nil
}

// readMember decodes a member's digests from a MsgTransfer response, if it has any.
func (s *replicaDigests) readMember(member int, in *wire.Reader) (err error) {
	if in.Len() == 1 && in.U8() == noDigests {
		return nil
	}
	s.levels[member], s.digests[member], err = readDigests(in, s.level)
	return err
}

func (m *Migrator) handleLevelDigests(in *wire.Reader, b kv.Bucket, _ kv.Epoch) ([]byte, error) {
	level := int(in.U8())
	if err := in.Finish(); err != nil || level > maxLevel {
		return nil, errors.Join(wire.ErrMalformed, err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), rebuildTimeout)
	defer cancel()
	actualLevel, digests, err := m.localDigests(ctx, b, level)
	if err != nil {
		return nil, err
	}
	return appendDigests([]byte{byte(bucketrpc.StatusOK)}, actualLevel, digests), nil
}

const (
	// rebuildTimeout limits the rebuild of a Merkle tree for a MsgLevelDigests request.
	// It is below peer.DefaultCallTimeout, so that the sender still gets the response.
	rebuildTimeout = 2 * time.Second
	_              = uint64(peer.DefaultCallTimeout - rebuildTimeout - 1)
	// rebuildPollInterval is how often ensureTree checks whether a concurrent rebuild has finished.
	rebuildPollInterval = time.Millisecond
)

// ensureTree returns the state of a bucket's Merkle tree, building the tree if needed. It also
// deepens the tree to level if the bucket is small enough for that to be cheap: a new replica
// starts nearly empty but is about to receive many records. A tree that its bucket has outgrown is
// deepened at any size.
func (m *Migrator) ensureTree(ctx context.Context, b kv.Bucket, level int) (replica.TreeInfo, error) {
	for {
		tree := m.Replica.Trees.TreeInfo(b)
		// A bucket is small if it has at most 8 records for each tree node at level. Shallow means that the bucket has
		// outgrown its tree.
		isTooCostlyToDeepen := tree.Records > 8<<level && !tree.Shallow
		if tree.Built && (tree.Depth >= level || isTooCostlyToDeepen) {
			return tree, nil
		}
		if err := m.Replica.Trees.RebuildTreeToDepth(ctx, b, level); err != nil {
			return tree, err
		}
		tree = m.Replica.Trees.TreeInfo(b)
		if tree.Built {
			return tree, nil
		}
		if wait.Sleep(ctx, rebuildPollInterval) != nil { // another goroutine is rebuilding the tree
			return tree, ctx.Err()
		}
	}
}

// localDigests returns the digests of the local tree at level, or at its deepest level, once the
// data that they cover is durable.
func (m *Migrator) localDigests(ctx context.Context, b kv.Bucket, level int) (int, []uint64, error) {
	if _, err := m.ensureTree(ctx, b, level); err != nil {
		return 0, nil, err
	}
	for ; level >= 0; level-- {
		if digests, ok := m.Replica.Trees.AppendDigests(nil, b, level, nodesAtLevel(level)); ok {
			if !slices.ContainsFunc(digests, func(s uint64) bool { return s != 0 }) {
				return level, digests, nil // an empty bucket needs no fsync
			}
			return level, digests, m.Replica.Sync()
		}
	}
	return 0, nil, bucketrpc.ErrReplicaNotReady
}

func nodesAtLevel(level int) iter.Seq[uint32] {
	return func(yield func(uint32) bool) {
		for n := range uint32(1) << level {
			if !yield(n) {
				return
			}
		}
	}
}
