package limits

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// search describes the keys that a picker may choose.
type search struct {
	matches     func(key []byte) bool
	expiredOnly bool

	engine  store.Engine
	top     *topology.Topology
	buckets []unkai.Bucket
	now     int64 // Unix milliseconds
}

func (s *search) hasExpired(expiry int64) bool { return expiry != 0 && expiry <= s.now }

// candidate is a key that a scan has found. cas and size are set when it is picked.
type candidate struct {
	bucket unkai.Bucket
	hash   uint64
	key    []byte
	expiry int64
	cas    uint64
	size   int64
}

// isStored reports whether the candidate's key still has a visible item with its expiration time. If
// so, it sets cas and size. A corrupt record is left to repair.
func (s *search) isStored(c *candidate) bool {
	found, err := s.engine.Head(c.bucket, c.hash, c.key)
	if rec := &found.Record; err != nil || !s.isVisible(c.key, rec) || rec.Item.Expiry != c.expiry {
		return false
	}
	c.cas, c.size = found.Record.Item.CAS, int64(len(c.key)+found.ValueLen)
	if found.CausalMetaLen == 0 {
		c.cas = s.top.VisibleCAS(found.Record.Epoch, c.cas)
	}
	return true
}

func (s *search) isVisible(key []byte, rec *store.Record) bool {
	return rec.Ballot != 0 && !rec.Tombstone && !s.top.IsFlushed(key, rec.Epoch)
}

// picker chooses keys in order of expiration, and then keys without a TTL.
//
// It reads the due index in windows of bounded size. The index also holds the keys of other
// namespaces, so the picker returns to its start only when it has picked enough keys to pay for
// skipping those again. Keys without a TTL are in no index, so it scans whole buckets for them, in
// turn.
type picker struct {
	expiring   []candidate // The current window, soonest first
	expiringAt time.Time   // When it was read
	from       int64       // Where the next window starts; 0 starts a new sweep of the index
	// Index entries that the current sweep has skipped, and keys that it has picked.
	skipped, picked int
	// nextSweep is when a new sweep may start. Work on keys without a TTL moves it closer.
	nextSweep time.Time

	withoutTTL   []candidate // Keys without a TTL, from one bucket
	nextBucket   int         // Index in search.buckets
	emptyBuckets int         // Buckets scanned since the last pick
}

const (
	windowEntries = 32 // Index entries per bucket and window
	maxWindowKeys = 1 << 17
	maxWithoutTTL = 1 << 14
	// maxWindowAge limits how long a window hides keys that were written after it was read.
	maxWindowAge = time.Second
	// skipsPerPick is how many skipped index entries one picked key pays for.
	skipsPerPick = 32
	// delayPerSkip is how long the next sweep waits for each skipped entry that is not paid for. It
	// is about a hundred times the cost of the skip.
	delayPerSkip = 100 * time.Microsecond
)

// pickVictims returns keys that together have about wanted bytes. It reads at most one window and
// one bucket, so it may return none although more exist. exhausted means that none exist.
func (p *picker) pickVictims(s *search, wanted int64) (victims []candidate, exhausted bool, err error) {
	now := time.Now()
	if now.Sub(p.expiringAt) > maxWindowAge && len(p.expiring) > 0 {
		p.from, p.expiring = p.expiring[0].expiry, nil
	}
	if len(p.expiring) == 0 && (s.expiredOnly || !now.Before(p.nextSweep)) {
		if err := p.readWindow(s); err != nil {
			return nil, false, err
		}
		p.expiringAt = time.Now()
	}
	switch {
	case len(p.expiring) > 0:
		victims = takeVictims(s, &p.expiring, wanted)
		p.picked += len(victims)
	case p.from != 0: // The sweep continues.
	case s.expiredOnly || len(s.buckets) == 0:
		return nil, true, nil
	default:
		if len(p.withoutTTL) == 0 {
			err = p.scanNextBucket(s)
		}
		victims = takeVictims(s, &p.withoutTTL, wanted)
		p.nextSweep = p.nextSweep.Add(-time.Duration(len(victims)) * skipsPerPick * delayPerSkip)
	}
	if len(victims) > 0 {
		p.emptyBuckets = 0
	} else if p.emptyBuckets > len(s.buckets) {
		p.emptyBuckets, p.nextSweep, exhausted = 0, time.Time{}, true
	}
	return victims, exhausted, err
}

// takeVictims removes candidates from the head of a queue, and returns those that are unchanged.
func takeVictims(s *search, queue *[]candidate, wanted int64) (victims []candidate) {
	for len(*queue) > 0 && wanted > 0 && len(victims) < maxDeletesPerPass {
		c := (*queue)[0]
		*queue = (*queue)[1:]
		if s.matches(c.key) && (!s.expiredOnly || s.hasExpired(c.expiry)) && s.isStored(&c) {
			victims = append(victims, c)
			wanted -= c.size
		}
	}
	return victims
}

// readWindow fills p.expiring from the next part of the due index, or ends the sweep.
func (p *picker) readWindow(s *search) error {
	if p.from == 0 || p.picked > 0 && p.picked*skipsPerPick >= p.skipped {
		p.from, p.skipped, p.picked = store.MinExpiry, 0, 0
	}
	last := store.MaxDue
	if s.expiredOnly {
		last = s.now
	}
	// The window ends before the first entry that any bucket has left unread.
	end, quota := last, max(1, min(windowEntries, maxWindowKeys/max(1, len(s.buckets))))
	var found []candidate
	for _, b := range s.buckets {
		read, matched := 0, 0
		for e, err := range s.engine.ScanDue(b, p.from, end) {
			if err != nil {
				return err
			}
			if read++; read > quota && (e.Due > p.from || matched >= quota) {
				end = max(p.from, e.Due-1)
				break
			}
			if s.matches(e.Key) {
				matched++
				found = append(found, candidate{bucket: b, hash: e.Hash, key: bytes.Clone(e.Key), expiry: e.Due})
			} else {
				p.skipped++
			}
		}
	}
	found = slices.DeleteFunc(found, func(c candidate) bool { return c.expiry > end })
	slices.SortStableFunc(found, func(a, b candidate) int { return cmp.Compare(a.expiry, b.expiry) })
	switch p.expiring = found; {
	case len(found) > 0: // New keys tend to expire just after these, so do not move past them.
		p.from = found[len(found)-1].expiry + 1
	case end < last:
		p.from = end + 1
	default:
		unpaid := max(0, p.skipped+len(s.buckets)-p.picked*skipsPerPick)
		p.from, p.nextSweep = 0, time.Now().Add(time.Duration(unpaid)*delayPerSkip)
	}
	return nil
}

// scanNextBucket fills p.withoutTTL with the keys of one bucket that a sweep cannot pick: those without
// a TTL, those that are indexed by the state of a sibling, and all if the index is still being built.
func (p *picker) scanNextBucket(s *search) error {
	p.nextBucket = (p.nextBucket + 1) % len(s.buckets)
	p.emptyBuckets++
	b, read := s.buckets[p.nextBucket], 1
	defer func() { p.nextSweep = p.nextSweep.Add(-time.Duration(read) * delayPerSkip) }()
	index, isPersistent := s.engine.(store.PersistentDueIndex)
	isIndexed := !isPersistent || index.HasDueIndex(b)
	for e, err := range s.engine.Scan(b) {
		if errors.Is(err, store.ErrCorrupt) {
			continue
		}
		if err != nil {
			return err
		}
		read++
		rec := &e.Record
		if !s.isVisible(e.Key, rec) || !s.matches(e.Key) || isIndexed && rec.Item.Expiry != 0 && store.DueTime(rec) == rec.Item.Expiry {
			continue
		}
		p.withoutTTL = append(p.withoutTTL, candidate{bucket: b, hash: e.Hash, key: bytes.Clone(e.Key), expiry: rec.Item.Expiry})
		if len(p.withoutTTL) == maxWithoutTTL {
			break
		}
	}
	return nil
}
