package repair

import (
	"context"
	"encoding/binary"
	"hash/fnv"
	"slices"
	"sync"
	"time"

	"unkai"
	"unkai/internal/core/topology"
)

// Two nodes compare one sum over the roots of all buckets that both hold. While it is the same, and
// nothing changes, that is enough every half minute: idle nodes hardly wake each other. Where it
// differs the roots are compared one by one.

// sameFor is for how long two nodes are taken for the same of which nothing was heard.
const sameFor = 30 * time.Second

// pair is what this node and another one hold both.
type pair struct {
	with    unkai.NodeID
	buckets []unkai.Bucket
	last    uint64 // the sum at the last pass
	asked   bool   // in this pass, and it was the same

	// When it was the same the last time; zero: it was not, or may be so no more.
	at          time.Time
	sum, moment uint64
}

// pairs are those with all other nodes, by an epoch of the topology.
type pairs struct {
	mu    sync.Mutex
	epoch unkai.Epoch
	all   []*pair
}

// of is the pair with a node; nil: they hold nothing together.
func (p *pairs) of(id unkai.NodeID) *pair {
	if i := slices.IndexFunc(p.all, func(p *pair) bool { return p.with == id }); i >= 0 {
		return p.all[i]
	}
	return nil
}

// update has the pairs be those of a topology. The lock is held.
func (p *pairs) update(top *topology.Topology, self unkai.NodeID) {
	if p.epoch == top.Epoch {
		return
	}
	p.epoch, p.all = top.Epoch, nil
	for b := range top.Buckets {
		present := top.Route(unkai.Bucket(b)).CurrentReplicas()
		if !slices.Contains(present, self) {
			continue
		}
		for _, id := range present {
			if id == self || id == 0 {
				continue
			}
			with := p.of(id)
			if with == nil {
				with = &pair{with: id}
				p.all = append(p.all, with)
			}
			with.buckets = append(with.buckets, unkai.Bucket(b))
		}
	}
}

// sum is that over the roots of the buckets of a pair at this node, unless some are not known.
func (r *Repairer) sum(top *topology.Topology, p *pair) (sum uint64, known bool) {
	h := fnv.New64a()
	var b [14]byte
	for _, bucket := range p.buckets {
		t := r.Replica.TreeInfo(bucket)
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

// HandlePairDigest tells another node whether that is the sum of what both hold. If it is not, this one looks
// too: the other may have what this one has missed.
func (r *Repairer) HandlePairDigest(from unkai.NodeID, sum uint64) bool {
	top := r.Topology()
	r.pairs.mu.Lock()
	defer r.pairs.mu.Unlock()
	r.pairs.update(top, r.Self)
	p := r.pairs.of(from)
	if p == nil {
		return false
	}
	mine, known := r.sum(top, p)
	if !known || mine != sum {
		p.at = time.Time{}
		return false
	}
	return true
}

// comparePairs asks those nodes of whom it is not known that they hold the same as this one. While
// something is written to what both hold, only the roots can tell.
func (r *Repairer) comparePairs(ctx context.Context, top *topology.Topology) {
	moment, now := r.moment(), time.Now()
	var asked []*pair
	var sums []uint64
	r.pairs.mu.Lock()
	r.pairs.update(top, r.Self)
	for _, p := range r.pairs.all {
		sum, known := r.sum(top, p)
		calm := sum == p.last
		p.last, p.asked = sum, false
		switch {
		case !known || !calm || !r.Reachable(p.with):
			p.at = time.Time{}
		case p.at.IsZero() || p.sum != sum || p.moment != moment || now.Sub(p.at) >= sameFor:
			asked, sums = append(asked, p), append(sums, sum)
		}
	}
	r.pairs.mu.Unlock()
	same := make([]bool, len(asked))
	var wg sync.WaitGroup
	for i, p := range asked {
		wg.Go(func() {
			var err error
			if same[i], err = r.ComparePairDigest(ctx, p.with, sums[i]); err != nil {
				r.Log.Debug("failed to compare digests with a node", "node", p.with.String(), "err", err)
			}
		})
	}
	wg.Wait()
	r.pairs.mu.Lock()
	defer r.pairs.mu.Unlock()
	for i, p := range asked {
		p.at = time.Time{}
		if same[i] {
			p.at, p.sum, p.moment, p.asked = now, sums[i], moment, true
		}
	}
}

// unlike are the comparisons that have to go on because it is not known that all hold the same.
func (r *Repairer) unlike(ctx context.Context, top *topology.Topology, looks []comparison) []comparison {
	if r.ComparePairDigest == nil {
		return looks
	}
	r.comparePairs(ctx, top)
	var out, same []comparison
	r.pairs.mu.Lock()
	for _, l := range looks {
		equal, asked := !l.wanted && len(l.route.CurrentReplicas()) > 1, false // who is alone need not ask
		for _, id := range l.route.CurrentReplicas() {
			if id == r.Self {
				continue
			}
			p := r.pairs.of(id)
			equal = equal && p != nil && !p.at.IsZero()
			asked = asked || p != nil && p.asked
		}
		switch {
		case !equal:
			out = append(out, l)
		case asked:
			same = append(same, l)
		}
	}
	r.pairs.mu.Unlock()
	for i := range same {
		r.found(&same[i], true)
	}
	return out
}
