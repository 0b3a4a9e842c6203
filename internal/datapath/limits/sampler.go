package limits

import (
	"bytes"
	"cmp"
	"errors"
	"math"
	"slices"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// sampler chooses the keys to evict. It takes a sample of a target's keys, and picks the least useful
// part of it.
//
// Samples come from a scan that cycles through the store. That scan also passes the keys of other
// namespaces, which would make a small cache in a large store expensive. The sampler therefore
// remembers the keys if they fit in memory. After one cycle it samples those, and scans only slowly
// for keys that a migration has installed in bulk.
//
// A cycle is one scan of all of this node's buckets.
//
// Redis lists, sets and sorted sets without a TTL are evicted last (keyVersion.goesLast). Frameworks such as Laravel
// use one to list the cache entries that have a tag. If it were evicted, those entries would survive a flush of the
// tag.
type sampler struct {
	// known holds the remembered keys. The scan fills it, and Limiter.OnWrite keeps it current. It empties and
	// deactivates itself if the keys do not fit. It is the only field that other goroutines use.
	known keySet

	top         *topology.View // Of the last search
	knownSince  time.Time      // When known was last activated
	scope       samplerScope   // At that time
	bucketsLeft int            // Until the scan has completed a cycle

	nextBucket int         // Index in search.buckets
	nextHash   uint64      // Where the scan continues in that bucket
	scanned    []candidate // Found since the last sample
	scanCost   int         // Of those keys, in records
	hasFound   bool        // The current cycle has found a key

	victims      []candidate // The rest of the last sample's victims, least useful first
	rankedAt     time.Time   // When victims were chosen
	hadOtherKeys bool        // See spareCollections
}

// samplerScope changes when a target has probably gained or lost many keys without a write. It ignores the changes
// of other prefixes, because writes may be rejected while a sampler restarts.
type samplerScope struct {
	buckets    int
	namespaces int // With the target's prefix
	flushEpoch kv.Epoch
}

func scopeOf(s *search) samplerScope {
	scope := samplerScope{buckets: len(s.buckets), flushEpoch: s.top.FlushEpochOf(s.prefix)}
	for i := range s.top.Namespaces {
		if bytes.HasPrefix(s.top.Namespaces[i].Prefix, s.prefix) {
			scope.namespaces++
		}
	}
	return scope
}

const (
	// A sample has between minSample and maxSample keys, unless a cycle ends first.
	// A larger sample ranks the keys better, but the other replicas must look up each of its keys.
	minSample, maxSample = 64, 4096
	// One of samplesPerVictim keys of a sample is evicted. If the scan has read over sparseCost
	// records per key, it is one of sparseSamplesPerVictim.
	samplesPerVictim, sparseSamplesPerVictim = 8, 3
	sparseCost                               = 16
	// seekCost is the cost of starting to scan a bucket, in records.
	seekCost = 8
	// maxRankingAge limits how long a ranking is used, because it ignores later reads.
	maxRankingAge = time.Second
	// knownRetryInterval is the time between attempts to fit a target's keys in memory.
	// Each attempt restarts the scan of the store.
	knownRetryInterval = 10 * time.Minute
)

// pickVictims returns keys that together have about wanted bytes. It may return none although more
// exist. exhausted means that none exist.
func (p *sampler) pickVictims(s *search, wanted int64) (victims []candidate, exhausted bool, err error) {
	if len(p.victims) == 0 || time.Since(p.rankedAt) > maxRankingAge {
		p.victims = nil
		exhausted, err = p.rankNextSample(s)
	}
	for len(p.victims) > 0 && wanted > 0 && len(victims) < maxDeletesPerPass {
		c := p.victims[0]
		p.victims = p.victims[1:]
		ranked := c.ballot // reload replaces it with the current one
		switch {
		case !s.matches(c.key) || !s.reload(&c):
			p.known.removeKey(c.hash, ranked)
		case c.ballot != ranked: // Written since the ranking
			p.known.putKey(c.hash, c.keyVersion)
		default:
			victims = append(victims, c)
			wanted -= c.size
		}
	}
	return victims, exhausted, err
}

// rankNextSample advances the scan, and fills p.victims if it has a sample. The sample comes from the key set once a
// cycle has filled it, from the incomplete set if writes are waiting, and otherwise from the scan.
func (p *sampler) rankNextSample(s *search) (exhausted bool, err error) {
	if len(s.buckets) == 0 {
		return true, nil
	}
	p.followTopology(s)
	if !p.known.isActive.Load() && time.Since(p.knownSince) > knownRetryInterval {
		p.restart(s)
	}
	if p.bucketsLeft <= 0 {
		if sample := p.known.sampleKeys(s, maxSample); len(sample) > 0 {
			p.chooseVictims(s, sample, samplesPerVictim)
			// Continue the scan slowly, in proportion to the evictions, to find keys that were installed in bulk.
			err = p.scanKeys(s, len(p.victims))
			p.discardScanned()
			return false, err
		}
		p.startCycle(s)
	}
	if err := p.scanKeys(s, maxStepRecords); err != nil {
		return false, err
	}
	// A complete key set is the better sample. An incomplete one overrepresents new keys, but
	// evicting those is better than rejecting writes.
	cannotWaitForScan := s.hasWaitingWrites && len(p.scanned) < maxSample
	if p.known.isActive.Load() && (p.bucketsLeft == 0 || cannotWaitForScan) {
		p.scanned = p.known.sampleKeys(s, maxSample)
	}
	if len(p.scanned) < minSample && p.bucketsLeft > 0 {
		return false, nil
	}
	perVictim := samplesPerVictim
	if p.scanCost > sparseCost*len(p.scanned) {
		perVictim = sparseSamplesPerVictim
	}
	exhausted = !p.hasFound && len(p.scanned) == 0
	p.chooseVictims(s, p.scanned, perVictim)
	p.discardScanned()
	return exhausted, nil
}

// loadKeys advances the first cycle by one step, so that the first eviction need not wait for it.
func (p *sampler) loadKeys(s *search) error {
	p.followTopology(s)
	if p.bucketsLeft <= 0 || !p.known.isActive.Load() {
		return nil
	}
	err := p.scanKeys(s, maxStepRecords)
	p.discardScanned()
	return err
}

// followTopology restarts the sampler if a new topology has changed its scope.
func (p *sampler) followTopology(s *search) {
	if p.top == s.top {
		return
	}
	p.top = s.top
	if p.scope != scopeOf(s) {
		p.restart(s)
	}
	p.known.setLimit(s.maxKnownBytes)
}

// restart empties p.known, and starts a cycle that fills it.
func (p *sampler) restart(s *search) {
	p.known.activate(s.maxKnownBytes)
	p.scope = scopeOf(s)
	p.knownSince = time.Now()
	p.startCycle(s)
}

func (p *sampler) startCycle(s *search) {
	p.bucketsLeft = len(s.buckets)
	p.nextHash = 0
	p.hasFound = false
	p.discardScanned()
}

func (p *sampler) discardScanned() {
	p.scanned = nil
	p.scanCost = 0
}

// scanKeys continues the scan for about budget records, or until it has a full sample or completes
// a cycle.
func (p *sampler) scanKeys(s *search, budget int) error {
	limit := p.scanCost + seekCost + max(budget, 1)
	for p.scanCost < limit && len(p.scanned) < maxSample {
		if isComplete, err := p.scanBucket(s, limit); err != nil || !isComplete {
			return err
		}
		p.nextBucket++
		p.nextHash = 0
		p.bucketsLeft--
		if p.bucketsLeft == 0 {
			break
		}
	}
	return nil
}

// scanBucket continues the scan of the current bucket. It stops only between two hashes, so that nextHash
// is enough to resume.
func (p *sampler) scanBucket(s *search, costLimit int) (isComplete bool, err error) {
	b := s.buckets[p.nextBucket%len(s.buckets)]
	p.scanCost += seekCost
	space := s.top.Space()
	if space.Bucket(p.nextHash) != b { // The scan starts this bucket, or the node's buckets have changed.
		p.nextHash = space.FirstHash(b)
	}
	for e, err := range s.engine.PeekHeads(b, []store.HashRange{{First: p.nextHash, Last: space.LastHash(b)}}) {
		switch {
		case errors.Is(err, store.ErrCorrupt):
			continue
		case err != nil:
			return false, err
		case e.Hash > p.nextHash && (p.scanCost >= costLimit || len(p.scanned) >= maxSample):
			p.nextHash = e.Hash
			return false, nil
		}
		p.scanCost++
		if s.isVisible(e.Key, &e.Record) && s.matches(e.Key) {
			v := newKeyVersion(b, bytes.Clone(e.Key), &e.Record)
			p.known.putKey(e.Hash, v)
			p.scanned = append(p.scanned, candidate{keyVersion: v, hash: e.Hash})
			p.hasFound = true
		}
	}
	return true, nil
}

// chooseVictims sets p.victims to the least useful keys of a sample.
func (p *sampler) chooseVictims(s *search, sample []candidate, perVictim int) {
	count := (len(sample) + perVictim - 1) / perVictim
	sample = p.spareCollections(s, sample)
	s.fetchAccesses(sample) // From all replicas, because normally only one records a read
	scoreSample(s, sample)
	slices.SortFunc(sample, func(a, b candidate) int {
		if a.score != b.score {
			return cmp.Compare(b.score, a.score)
		}
		return cmp.Compare(a.ballot, b.ballot) // Ballots roughly follow the time of the write.
	})
	p.victims = slices.Clone(sample[:min(count, len(sample))])
	p.rankedAt = time.Now()
}

// spareCollections removes the keys that go last from a sample, unless two samples in a row have no others.
// One is not enough, because the last sample of a cycle can be small.
func (p *sampler) spareCollections(s *search, sample []candidate) []candidate {
	goesLast := func(c candidate) bool { return c.goesLast && !s.top.IsFlushed(c.key, c.epoch) }
	hadOtherKeys := p.hadOtherKeys
	p.hadOtherKeys = slices.ContainsFunc(sample, func(c candidate) bool { return !goesLast(c) })
	if !hadOtherKeys && !p.hadOtherKeys {
		return sample
	}
	return slices.DeleteFunc(sample, goesLast)
}

// scoreSample scores each key by the time since its last use. Reads discount that time for at most
// half of the keys, so that formerly popular keys cannot crowd out new ones.
func scoreSample(s *search, sample []candidate) {
	var read []*candidate
	for i := range sample {
		c := &sample[i]
		c.score = c.access.age()
		if s.hasExpired(c.expiry) || s.top.IsFlushed(c.key, c.epoch) {
			c.score = math.Inf(1)
		} else if c.access.reads > 0 {
			read = append(read, c)
		}
	}
	slices.SortFunc(read, func(a, b *candidate) int {
		return cmp.Compare(a.access.discountedAge(), b.access.discountedAge())
	})
	for _, c := range read[:min(len(read), len(sample)/2)] {
		c.score = c.access.discountedAge()
	}
}
