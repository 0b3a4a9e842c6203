package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/merkle"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// This file is the slow path of a bucket migration. The sender runs a round for each key that still differs after
// the chosen records were copied. The round stores the value on a quorum of both replica sets. For an
// always-writable key, a merge of the replicas' records replaces the round.

// newReplicas returns the members of the joining set that are not current replicas.
func newReplicas(r *topology.Route) quorum.Mask {
	return r.Write.Joining.Members &^ r.Write.Current.Members
}

func (m *Migrator) hasUnreachableNewReplica(route *topology.Route) bool {
	added := newReplicas(route)
	for i, id := range route.Members {
		if added.Has(i) && id != m.Self && (id == 0 || !m.isUp(id)) {
			return true
		}
	}
	return false
}

// unresolvedKey is a key whose chosen value only a CASPaxos round can determine.
type unresolvedKey struct {
	hash      uint64
	key       []byte
	ballot    kv.Ballot   // of the local record before the round
	receivers quorum.Mask // the new replicas that may lack the record
}

// replicateSubtrees runs a round for each local key below the given Merkle tree nodes, which must
// be sorted.
// The other current replicas run their own transfers, which cover the keys that this node lacks (doc.go).
func (s *sender) replicateSubtrees(ctx context.Context, digests *replicaDigests, nodes []uint32) error {
	if len(nodes) == 0 {
		return nil
	}
	added := newReplicas(s.route)
	var unresolved []unresolvedKey
	var flushErr error
	unresolvedBytes := 0
	flush := func() bool {
		if flushErr = s.waitToSend(ctx, unresolvedBytes); flushErr == nil {
			flushErr = s.replicateKeys(ctx, unresolved)
		}
		s.recordsSent += int64(len(unresolved))
		s.bytesSent += int64(unresolvedBytes)
		unresolved, unresolvedBytes = nil, 0
		return flushErr == nil
	}
	err := s.Replica.ScanBucket(s.bucket, func(e *store.Entry) bool {
		n := merkle.NodeIndex(e.Hash, s.hashSkip, digests.level)
		if _, ok := slices.BinarySearch(nodes, n); !ok {
			return true
		}
		receivers := s.staleReceivers(digests, digests.matchingMembers(n)) & added
		unresolved = append(unresolved, unresolvedKey{
			hash: e.Hash, key: slices.Clone(e.Key), ballot: e.Record.Ballot, receivers: receivers,
		})
		unresolvedBytes += len(e.Key) + len(e.Record.Item.Value)
		if len(unresolved) < maxRoundKeys && unresolvedBytes < maxRoundBytes {
			return true
		}
		return flush()
	})
	if err == nil && flushErr == nil {
		flush()
	}
	return errors.Join(err, flushErr)
}

// replicateKeys runs a round for each key. A round that finds a chosen value writes nothing, so a
// new replica that was down when the value was accepted still lacks it. A record whose ballot the
// round left unchanged is therefore sent directly. If the ballot changed, the new replicas were
// sent that proposal too, but may have rejected it.
// transferRecords (sender.go) therefore compares the digests again, and runs a second pass that copies the value.
func (s *sender) replicateKeys(ctx context.Context, unresolved []unresolvedKey) error {
	keys := make([][]byte, len(unresolved))
	for i := range unresolved {
		keys[i] = unresolved[i].key
	}
	if err := s.ReplicateKeys(keys); err != nil {
		return err
	}
	packer := s.newRecordPacker()
	var flushErr error
	for i := range unresolved {
		k := &unresolved[i]
		if k.receivers == 0 || k.ballot == 0 || flushErr != nil {
			continue
		}
		f, _, err := s.Replica.Get(s.bucket, k.hash, k.key, nil)
		if errors.Is(err, store.ErrCorrupt) {
			continue // repair.Restorer handles it
		}
		if err != nil {
			return fmt.Errorf("read a record after its consensus round: %w", err)
		}
		if f.Record.Ballot != k.ballot {
			continue
		}
		isFull := packer.addRecord(k.receivers, &store.Entry{Hash: k.hash, Key: k.key, Record: f.Record})
		if isFull {
			flushErr = packer.sendRecords(ctx, false /* isLast */)
		}
	}
	if flushErr == nil {
		flushErr = packer.sendRecords(ctx, true /* isLast */)
	}
	return flushErr
}
