package repair

import (
	"context"
	"encoding/binary"
	"hash/fnv"
	"slices"
	"sync"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// This file compares pair digests, each of which covers the Merkle tree roots of all the buckets that two nodes
// share. While the digest matches and nothing changes, the nodes repeat that only every pairDigestTTL, so idle
// nodes rarely wake each other. If it differs, they compare the roots individually.

// pairDigestTTL is how long a matching digest stays valid if nothing changes. A replica that misses a
// write unnoticed can lack it for this long.
const pairDigestTTL = 30 * time.Second

// nodePair tracks the buckets that this node shares with one peer.
type nodePair struct {
	peer            kv.NodeID
	buckets         []kv.Bucket
	lastDigest      uint64 // the local digest in the previous pass
	matchedThisPass bool

	// The last match. matchedAt is zero if there was none or it may no longer hold.
	matchedAt time.Time
	timestamp uint64 // Repairer.Timestamp before the match
}

// hasValidMatch reports whether the last match is recent and still holds. A new digest has cleared matchedAt.
// The timestamp is logical: it changes when the replicas must be compared again, as after a failover.
func (p *nodePair) hasValidMatch(timestamp uint64, now time.Time) bool {
	isRecent := !p.matchedAt.IsZero() && now.Sub(p.matchedAt) < pairDigestTTL
	return isRecent && p.timestamp == timestamp
}

// pairTable holds this node's pairs for one topology epoch.
type pairTable struct {
	mu    sync.Mutex // also guards the fields of the pairs
	epoch kv.Epoch
	all   []*nodePair
}

// findPair returns the pair with a node, or nil if they share no bucket.
func (p *pairTable) findPair(id kv.NodeID) *nodePair {
	if i := slices.IndexFunc(p.all, func(p *nodePair) bool { return p.peer == id }); i >= 0 {
		return p.all[i]
	}
	return nil
}

// syncWithTopology rebuilds the pairs if the epoch has changed. The caller must hold mu.
func (p *pairTable) syncWithTopology(top *topology.View, self kv.NodeID) {
	if p.epoch == top.Epoch {
		return
	}
	p.epoch, p.all = top.Epoch, nil
	for b := range top.Buckets {
		replicas := top.Route(kv.Bucket(b)).CurrentReplicas()
		if !slices.Contains(replicas, self) {
			continue
		}
		for _, id := range replicas {
			if id == self || id == 0 { // 0 is a lost replica that is not yet replaced
				continue
			}
			pair := p.findPair(id)
			if pair == nil {
				pair = &nodePair{peer: id}
				p.all = append(p.all, pair)
			}
			pair.buckets = append(pair.buckets, kv.Bucket(b))
		}
	}
}

// pairDigest hashes the local roots of a pair's buckets. It returns false if a tree is not built or
// has skipped a corrupt record.
func (r *Repairer) pairDigest(top *topology.View, p *nodePair) (digest uint64, known bool) {
	h := fnv.New64a()
	var b [14]byte // bucket, epoch and root
	for _, bucket := range p.buckets {
		t := r.Replica.Trees.TreeInfo(bucket)
		if !t.Built || t.SkippedCorrupt {
			return 0, false
		}
		binary.LittleEndian.PutUint16(b[:], uint16(bucket))
		binary.LittleEndian.PutUint32(b[2:], uint32(top.Route(bucket).Epoch))
		binary.LittleEndian.PutUint64(b[6:], t.Root)
		_, _ = h.Write(b[:]) // it never fails
	}
	return h.Sum64(), true
}

// HandlePairDigest reports whether a peer's digest of the shared buckets equals the local one. A
// mismatch makes this node compare too, because it may be the one that missed a write.
func (r *Repairer) HandlePairDigest(from kv.NodeID, digest uint64) bool {
	top := r.View()
	r.pairs.mu.Lock()
	defer r.pairs.mu.Unlock()
	r.pairs.syncWithTopology(top, r.Self)
	p := r.pairs.findPair(from)
	if p == nil {
		return false
	}
	local, known := r.pairDigest(top, p)
	if !known || local != digest {
		p.matchedAt = time.Time{}
		return false
	}
	return true
}

// comparePairs compares digests with the peers whose last match is missing or out of date. It skips
// pairs whose buckets are being written to, which only a comparison of roots can verify.
func (r *Repairer) comparePairs(ctx context.Context, top *topology.View) {
	timestamp := r.Timestamp()
	now := time.Now()
	var due []*nodePair
	var digests []uint64
	r.pairs.mu.Lock()
	r.pairs.syncWithTopology(top, r.Self)
	for _, p := range r.pairs.all {
		digest, known := r.pairDigest(top, p)
		unchanged := digest == p.lastDigest
		p.lastDigest = digest
		p.matchedThisPass = false
		switch {
		case !known || !unchanged || !r.Peers.Load().Responds(p.peer):
			p.matchedAt = time.Time{}
		case !p.hasValidMatch(timestamp, now):
			due = append(due, p)
			digests = append(digests, digest)
		}
	}
	r.pairs.mu.Unlock()
	same := make([]bool, len(due))
	wait.ForEach(due, func(i int, p *nodePair) {
		var err error
		if same[i], err = r.ComparePairDigest(ctx, p.peer, digests[i]); err != nil {
			r.Log.Debug("failed to compare digests with a node", "node", p.peer.String(), "err", err)
		}
	})
	r.pairs.mu.Lock()
	defer r.pairs.mu.Unlock()
	for i, p := range due {
		p.matchedAt = time.Time{}
		if same[i] {
			p.matchedAt = now
			p.timestamp = timestamp
			p.matchedThisPass = true
		}
	}
}

// skipMatchedBuckets returns the comparisons that the pair digests do not settle. It marks the
// others as verified if a digest matched in this pass.
// It never skips a comparison that an operator has requested with "unkai repair".
func (r *Repairer) skipMatchedBuckets(ctx context.Context, top *topology.View, comparisons []comparison) []comparison {
	if r.ComparePairDigest == nil {
		return comparisons
	}
	r.comparePairs(ctx, top)
	var out, same []comparison
	r.pairs.mu.Lock()
	for _, c := range comparisons {
		// No pair digest covers the bucket of a sole replica. It stays in the pass, which verifies it without an RPC.
		equal := !c.requested && len(c.route.CurrentReplicas()) > 1
		matchedNow := false
		for _, id := range c.route.CurrentReplicas() {
			if id == r.Self {
				continue
			}
			p := r.pairs.findPair(id)
			equal = equal && p != nil && !p.matchedAt.IsZero()
			if p != nil && p.matchedThisPass {
				matchedNow = true
			}
		}
		switch {
		case !equal:
			out = append(out, c)
		case matchedNow:
			same = append(same, c)
		}
	}
	r.pairs.mu.Unlock()
	for i := range same {
		r.recordResult(&same[i], true)
	}
	return out
}
