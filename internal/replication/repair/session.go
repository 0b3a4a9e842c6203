package repair

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/store"
)

const (
	// levelsPerRequest is how many levels of a Merkle tree each MsgDigests request descends.
	levelsPerRequest = 4
	// recheckDelay is the wait before differing leaves are compared again, so that writes in flight
	// can reach the other replicas.
	recheckDelay = 50 * time.Millisecond
	// busyLeafGracePeriod is how long after a bucket's verification its changing leaves are
	// skipped. Their differences are usually writes in flight, but a busy leaf must still be repaired
	// eventually.
	busyLeafGracePeriod = 30 * time.Second
	// approxVersionLen is the typical length of an encoded version.
	approxVersionLen = 64
	// targetListBytes is the size of the version lists that a session requests. The size is an estimate, so it
	// leaves a margin below maxListBytes.
	targetListBytes = maxListBytes / 4
)

// session repairs one bucket whose root digests differ. It descends the replicas' Merkle trees to the leaves that
// differ, and repairs the records below them. The variable w is an index in replicas.
type session struct {
	*Repairer
	*comparison
	top              *topology.View
	replicas         []kv.NodeID  // this node is at index 0
	unthrottledBytes atomic.Int64 // exchanged since the last wait for the throttle
	// totals counts installed records, rounds, failed installs and exchanged bytes.
	totals struct{ sent, rounds, failed, bytes atomic.Int64 }
}

// repairBucket finds the differences in a bucket and repairs them. It returns true if there turned
// out to be none.
//
// c.thorough means that a requested repair has compared the bucket several times, so busy leaves are repaired too.
// If only busy leaves differed, c.onlyBusy then lets that repair finish the bucket without finding it equal.
func (r *Repairer) repairBucket(ctx context.Context, top *topology.View, c *comparison) (bool, error) {
	s := &session{Repairer: r, comparison: c, top: top, replicas: slices.Concat([]kv.NodeID{r.Self}, c.peers)}
	defer func() {
		c.sent = s.totals.sent.Load()
		c.rounds = s.totals.rounds.Load()
		c.failed = s.totals.failed.Load()
		c.bytes = s.totals.bytes.Load()
	}()
	leaves, first, err := s.findDifferingLeaves(ctx)
	if err != nil || len(leaves) == 0 {
		return err == nil, err
	}
	if wait.Sleep(ctx, recheckDelay) != nil {
		return false, ctx.Err()
	}
	second, err := s.fetchDigests(ctx, c.depth, leaves)
	if err != nil {
		return false, err
	}
	skipBusy := s.isRecentlyVerified() && !s.thorough
	allEqual := true
	onlyBusy := s.thorough
	var todo []uint32
	skippedBusy := false
	// A leaf is stable if no replica's digest changed between the two comparisons.
	for i, leaf := range leaves {
		same, stable := true, true
		for w := range s.replicas {
			same = same && second[w][i] == second[0][i]
			stable = stable && second[w][i] == first[w][i]
		}
		if same {
			continue
		}
		allEqual = false
		onlyBusy = onlyBusy && !stable
		if stable || !skipBusy {
			todo = append(todo, leaf) // repairSubtrees counts its keys
		} else {
			s.differingKeys++
			skippedBusy = true
		}
	}
	bytesPerLeaf := max(1, c.maxRecords>>c.depth) * approxVersionLen
	keysBefore := s.differingKeys
	purged := map[uint32]struct{}{} // repairSubtrees adds the leaves with a tombstone that some replicas have purged
	for chunk := range slices.Chunk(todo, int(max(1, targetListBytes/bytesPerLeaf))) {
		if err := s.repairSubtrees(ctx, s.depth, chunk, purged); err != nil {
			return false, err
		}
	}
	c.onlyBusy = onlyBusy && s.totals.failed.Load() == 0
	// A strong key's tombstone that only some replicas have purged is not a difference.
	hasRealDiff := slices.ContainsFunc(todo, func(leaf uint32) bool { _, ok := purged[leaf]; return !ok })
	onlyPurgesDiffer := !skippedBusy && !hasRealDiff && s.differingKeys == keysBefore
	return allEqual || onlyPurgesDiffer, nil
}

// isRecentlyVerified reports whether the bucket was verified, or first compared, within busyLeafGracePeriod.
func (s *session) isRecentlyVerified() bool {
	v := &s.verified[s.bucket]
	v.mu.Lock()
	defer v.mu.Unlock()
	at := max(v.verifiedAt, v.firstComparedAt)
	return at == 0 || s.Now()-at < busyLeafGracePeriod.Milliseconds()
}

// findDifferingLeaves descends the Merkle trees and returns the leaves that differ. Their digests
// are indexed by replica and then by leaf.
func (s *session) findDifferingLeaves(ctx context.Context) (nodes []uint32, digests [][]uint64, err error) {
	nodes = []uint32{0}
	for level := 0; level < s.depth && len(nodes) > 0; {
		childLevel := min(level+levelsPerRequest, s.depth)
		var children []uint32
		for _, n := range nodes {
			for c := range uint32(1) << (childLevel - level) {
				children = append(children, n<<(childLevel-level)|c)
			}
		}
		if digests, err = s.fetchDigests(ctx, childLevel, children); err != nil {
			return nil, nil, err
		}
		nodes = s.keepDiffering(children, digests)
		level = childLevel
	}
	return nodes, digests, nil
}

// keepDiffering filters nodes and digests in place, keeping the tree nodes on which replicas
// disagree.
func (s *session) keepDiffering(nodes []uint32, digests [][]uint64) []uint32 {
	count := 0
	for i, n := range nodes {
		same := true
		for w := range s.replicas {
			same = same && digests[w][i] == digests[0][i]
		}
		if same {
			continue
		}
		nodes[count] = n
		for w := range s.replicas {
			digests[w][count] = digests[w][i]
		}
		count++
	}
	for w := range s.replicas {
		digests[w] = digests[w][:count]
	}
	return nodes[:count]
}

func (s *session) fetchDigests(ctx context.Context, level int, nodes []uint32) ([][]uint64, error) {
	out := make([][]uint64, len(s.replicas))
	err := s.forEachReplica(ctx, func(w int) error {
		if w == 0 {
			digests, ok := s.Replica.Trees.AppendDigests(nil, s.bucket, level, slices.Values(nodes))
			if !ok {
				return bucketrpc.ErrReplicaNotReady
			}
			out[0] = digests
			return nil
		}
		for chunk := range slices.Chunk(nodes, maxNodes) {
			in, err := s.callReplica(ctx, s.replicas[w], appendNodes(s.newRequest(bucketrpc.MsgDigests), level, chunk))
			if err != nil {
				return err
			}
			n := in.ListLen(8, maxNodes)
			for range n {
				out[w] = append(out[w], in.U64())
			}
			if err := in.Finish(); err != nil || n != len(chunk) {
				return errors.Join(wire.ErrMalformed, err)
			}
		}
		return nil
	})
	return out, err
}

func (s *session) newRequest(kind bucketrpc.Kind) []byte {
	return bucketrpc.NewRequest(kind, s.bucket, s.route.Epoch)
}

// forEachReplica runs call concurrently for each replica index, and then waits for the throttle to
// cover the bytes exchanged. Repair restores missing copies of keys, so it is paced as a rebuild.
func (s *session) forEachReplica(ctx context.Context, call func(w int) error) error {
	errs := bucketrpc.CallReplicas(s.replicas, quorum.FirstN(len(s.replicas)), func(w int, _ kv.NodeID) error {
		return call(w)
	})
	bytes := int(s.unthrottledBytes.Swap(0))
	throttleErr := s.SelectThrottle(true /* rebuilding */).Wait(ctx, bytes)
	limiterErr := s.limiter.Wait(ctx, bytes, s.rateLimit)
	return errors.Join(append(errs, errors.Join(throttleErr, limiterErr))...)
}

// rateLimit returns maxRate, or the operator's limit for jobs if that is lower.
func (s *session) rateLimit() (int64, error) {
	limit := int64(maxRate)
	if t := s.Topology().Throttle; t > 0 {
		limit = min(limit, t)
	}
	return limit, nil
}

// versionList is one replica's response to MsgListVersions.
type versionList struct {
	// If the replica has no record of a key, it counts as having purged a tombstone up to minBallot.
	minBallot kv.Ballot
	versions  map[string]version // by key
}

// fetchVersions returns each replica's durable record versions below some tree nodes.
func (s *session) fetchVersions(ctx context.Context, level int, nodes []uint32) ([]versionList, error) {
	out := make([]versionList, len(s.replicas))
	err := s.forEachReplica(ctx, func(w int) error {
		out[w].versions = map[string]version{}
		if w == 0 {
			out[0].minBallot = s.Replica.DurableMinBallot(s.bucket)
			err := s.Replica.ScanSubtrees(s.bucket, level, setOf(nodes), func(e *store.Entry) bool {
				out[0].versions[string(e.Key)] = version{
					e.Hash, replica.RecordVersion(&e.Record), e.Record.Epoch, e.Record.Tombstone,
				}
				return true
			})
			return errors.Join(err, s.Replica.Sync())
		}
		listRequest := appendNodes(s.newRequest(bucketrpc.MsgListVersions), level, nodes)
		in, err := s.callReplica(ctx, s.replicas[w], listRequest)
		if err != nil {
			return err
		}
		out[w].minBallot = kv.Ballot(in.U64())
		for range in.ListLen(minVersionLen, maxListBytes) {
			v, key := readVersion(in)
			out[w].versions[string(key)] = v
		}
		return in.Finish()
	})
	return out, err
}

func sortedKeys(lists []versionList) []string {
	all := map[string]struct{}{}
	for w := range lists {
		for key := range lists[w].versions {
			all[key] = struct{}{}
		}
	}
	return slices.Sorted(maps.Keys(all))
}
