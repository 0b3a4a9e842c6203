package transfer

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/merkle"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// sender is one attempt to copy a migrating bucket to its joining set. It compares the replicas' Merkle trees,
// sends the records that are known to be chosen, and runs a CASPaxos round for each key that still differs.
// Always-writable records are sent without that proof, and are merged if they still differ.
//
// During a migration, a write needs quorums of both the current and the joining set. A tree node that has matched
// once therefore needs no further comparison. A strong key's record must not be copied unless it is chosen. The
// receiver may have told the proposer that it lacks the value, and the proposer may have concluded that no reader
// saw it.
type sender struct {
	*Migrator
	bucket    kv.Bucket
	route     *topology.Route
	hashSkip  uint                  // the leading hash bits that select the bucket; the tree uses those after them
	rateLimit func() (int64, error) // see Migrator.jobRateLimit
	// waitForQuota waits for both the adaptive throttle and the job's rate limit.
	waitForQuota func(ctx context.Context, bytes int) error
	bytes        int64 // total size of the local keys and values
	recordsSent  int64 // including those replicated by a round
	bytesSent    int64 // size of the keys and values counted in recordsSent
	// receiverDigests holds the digests that the joining replicas return with their responses to the last request of
	// sendChosenRecords. The next comparison uses them once, instead of fetching them.
	receiverDigests *replicaDigests
}

const (
	// maxRoundKeys and maxRoundBytes limit a set of concurrent rounds, which share round trips
	// and fsyncs.
	maxRoundKeys  = 256
	maxRoundBytes = 1 << 20
	// maxRequestBytes is the size at which a MsgTransfer request is sent. Each bucket has at most one request in
	// flight per replica.
	maxRequestBytes = 256 << 10
	// maxComparisons is how many times digests are compared before the keys that differ go through
	// rounds. Writes that were in flight have arrived by then.
	maxComparisons  = 3
	compareInterval = 50 * time.Millisecond
)

// transferRecords makes each local record of the bucket, or a later version, durable on a quorum of the joining
// set. That includes every new replica, except for writes that a quorum accepted while it was down or that it
// rejected in both passes of rounds. Other reachable members get the records if possible. The rounds run in two
// passes, because a new replica may reject a proposal of the first pass.
func (s *sender) transferRecords(ctx context.Context) error {
	// The first call rebuilds a missing or outgrown tree. The second waits if another goroutine is still building it.
	if err := s.Replica.Trees.EnsureTree(ctx, s.bucket, maxLevel); err != nil {
		return err
	}
	tree, err := s.ensureTree(ctx, s.bucket, 0 /* level */)
	if err != nil {
		return err
	}
	write := s.route.Write
	bothSets := write.Current.Members | write.Joining.Members
	digests, err := s.collectDigests(ctx, s.bucket, s.route, bothSets, min(tree.Depth, maxLevel), nil)
	if err != nil {
		return err
	}
	if err := s.checkNewReplicasResponded(digests); err != nil {
		return err
	}
	differing := s.differingNodes(digests, nodesAtLevel(digests.level))
	// Matching digests prove nothing about corrupt records that the tree omits. The scan in sendChosenRecords fails
	// on such a record.
	if len(differing) == 0 && !tree.SkippedCorrupt && !s.Replica.Trees.TreeInfo(s.bucket).SkippedCorrupt {
		s.bytes = s.measureBucket() // this node or another has already sent the bucket
		return nil                  // the digests cover everything that this node has accepted
	}
	if err := s.sendChosenRecords(ctx, digests); err != nil {
		return err
	}
	for attempt := range maxComparisons {
		if len(differing) == 0 {
			return nil
		}
		// Stagger the buckets, so that their rounds do not contend.
		if attempt > 0 && wait.Sleep(ctx, compareInterval+time.Duration(s.bucket)*time.Microsecond) != nil {
			return ctx.Err()
		}
		if digests, differing, err = s.compareAgain(ctx, digests.level, differing); err != nil {
			return err
		}
	}
	if len(differing) == 0 {
		return nil
	}
	if err := s.replicateSubtrees(ctx, digests, differing); err != nil {
		return err
	}
	// A round needs only a quorum, so a new replica may have rejected its proposal. The value is chosen now, and a
	// second pass copies it. That pass skips the tree nodes at which all new replicas match.
	if digests, differing, err = s.compareAgain(ctx, digests.level, differing); err != nil {
		return err
	}
	return s.replicateSubtrees(ctx, digests, slices.DeleteFunc(differing, func(n uint32) bool {
		return newReplicas(s.route)&^digests.matchingMembers(n) == 0
	}))
}

// compareAgain fetches the digests of the joining set. It returns them, and those of the given
// Merkle tree nodes that still differ.
func (s *sender) compareAgain(ctx context.Context, level int, nodes []uint32) (*replicaDigests, []uint32, error) {
	digests, err := s.collectDigests(ctx, s.bucket, s.route, s.route.Write.Joining.Members, level, s.receiverDigests)
	if err != nil {
		return nil, nil, err
	}
	s.receiverDigests = nil
	if err := s.checkNewReplicasResponded(digests); err != nil {
		return nil, nil, err
	}
	// If the new digests are coarser, map the nodes to their ancestors.
	for ; level > digests.level; level-- {
		for i := range nodes {
			nodes[i] /= 2
		}
		nodes = slices.Compact(nodes)
	}
	return digests, s.differingNodes(digests, slices.Values(nodes)), nil
}

// checkNewReplicasResponded returns an error if a new replica's digests are missing. A quorum
// without it is not enough: it would count as a replica, and an old replica would drop its copy.
func (s *sender) checkNewReplicasResponded(digests *replicaDigests) error {
	for i, id := range s.route.Members {
		if digests.digests[i] == nil && newReplicas(s.route).Has(i) {
			return fmt.Errorf("node %v: %w", id, errUnreachable)
		}
	}
	return nil
}

// differingNodes returns the Merkle tree nodes at which a joining replica that responded differs
// from this node, or at which the matching replicas are not a quorum.
func (s *sender) differingNodes(digests *replicaDigests, nodes iter.Seq[uint32]) (out []uint32) {
	rule := quorum.Rule{Current: s.route.Write.Joining}
	for n := range nodes {
		if matching := digests.matchingMembers(n); s.staleReceivers(digests, matching) != 0 || !rule.IsMet(matching) {
			out = append(out, n)
		}
	}
	return out
}

// staleReceivers returns the joining replicas that responded and are not in matching.
func (s *sender) staleReceivers(digests *replicaDigests, matching quorum.Mask) (missing quorum.Mask) {
	for i := range digests.digests {
		if digests.digests[i] != nil && s.route.Write.Joining.Members.Has(i) && !matching.Has(i) {
			missing = missing.With(i)
		}
	}
	return missing
}

// sendChosenRecords scans the bucket and sends the records that are known to be chosen to the replicas that lack
// them. A record qualifies if it predates the migration and a quorum of the current replicas had the same digest
// for its tree node. A record that arrived after the digests were taken either has the bucket's current epoch or
// was installed, and so was chosen too. Always-writable records need no such proof.
func (s *sender) sendChosenRecords(ctx context.Context, digests *replicaDigests) error {
	currentQuorum := quorum.Rule{Current: s.route.Write.Current}
	s.receiverDigests = newReplicaDigests(s.Self, s.route, digests.level)
	packer := s.newRecordPacker()
	var sendErr error
	err := s.Replica.ScanBucket(s.bucket, func(e *store.Entry) bool {
		size := int64(len(e.Key) + len(e.Record.Item.Value))
		s.bytes += size
		matching := digests.matchingMembers(merkle.NodeIndex(e.Hash, s.hashSkip, digests.level))
		missing := s.staleReceivers(digests, matching)
		if missing == 0 {
			return true
		}
		isStrong := len(e.Record.CausalMeta) == 0
		isChosen := e.Record.Epoch < s.route.ChangedEpoch && currentQuorum.IsMet(matching)
		if isStrong && !isChosen {
			return true
		}
		s.recordsSent++
		s.bytesSent += size
		if packer.addRecord(missing, e) {
			sendErr = packer.sendRecords(ctx, false /* isLast */)
		}
		return sendErr == nil
	})
	if err == nil && sendErr == nil {
		sendErr = packer.sendRecords(ctx, true /* isLast */)
	}
	return errors.Join(err, sendErr)
}

// measureBucket returns the total size of the bucket's local keys and values, or unknownSize.
func (s *sender) measureBucket() (bytes int64) {
	err := s.Replica.ScanBucket(s.bucket, func(e *store.Entry) bool {
		bytes += int64(len(e.Key) + len(e.Record.Item.Value))
		return true
	})
	if err != nil { // for example corruption; there is still nothing to send
		return unknownSize
	}
	return bytes
}
