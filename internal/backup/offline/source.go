package offline

import (
	"slices"

	"unkai"
	"unkai/internal/base/humanize"
	"unkai/internal/core/topology"
	"unkai/internal/store"
	"unkai/internal/store/disk"
)

// role is a store's relation to a bucket in the newest topology.
type role uint8

const (
	roleReplica  role = iota // Serves the bucket
	rolePartial              // Has current records, but maybe not all: a migrating or unidentified replica
	roleOutdated             // May have keys that were deleted and purged: a former replica, an old copy or hints
)

// source is a node's store or its hints.
type source struct {
	dir        *nodeDir
	path       string
	reader     *disk.Reader
	isHints    bool
	isMissing  bool // Nothing is left of the store
	next       disk.StoredRecord
	hasNext    bool
	unreadable int

	// These fields describe the current bucket.
	bucket        unkai.Bucket
	role          role
	hasUnreadable bool
}

func (s *source) startBucket(top *topology.Topology, b unkai.Bucket) {
	s.bucket, s.role, s.hasUnreadable = b, s.findRole(top, b), false
}

func (s *source) findRole(top *topology.Topology, b unkai.Bucket) role {
	switch d := s.dir; {
	case s.isHints || d.isOldCopy || d.files == nil:
		return roleOutdated
	case top == nil || d.id == 0:
		return rolePartial
	case !top.Route(b).HasSeat(d.seat) || !slices.Contains(top.Route(b).Members, d.id):
		return roleOutdated
	case !d.isRepeat && slices.Contains(top.ReplicaSets[b].Replicas, d.seat):
		return roleReplica
	}
	return rolePartial
}

func (s *source) isIntactReplica() bool {
	return s.role == roleReplica && s.reader.Damage() == nil && !s.isMissing &&
		!slices.ContainsFunc(s.reader.Losses(), func(l disk.Loss) bool { return l.First <= s.bucket && s.bucket <= l.Last })
}

// takeCopy returns the store's state of a key, which must not be after s.next.
func (s *source) takeCopy(key *store.Entry, isWanted bool) keyCopy {
	c := keyCopy{
		isOutdated: s.role == roleOutdated,
		minBallot:  s.reader.MinBallot(s.bucket),
		watermark:  s.reader.Watermark(s.bucket),
	}
	if s.hasNext && compareKeys(&s.next.Entry, key) == 0 {
		decoded, err := store.DecodeCausal(&s.next.Record)
		if c.isUnreadable = s.next.IsUnreadable || err != nil; !c.isUnreadable {
			c.record, c.causal = s.next.Record, decoded
		}
		s.next, s.hasNext = s.reader.Next()
	}
	if c.isUnreadable && isWanted {
		s.unreadable++
		s.hasUnreadable = true
	}
	c.isIntact = !c.isUnreadable && s.isIntactReplica()
	return c
}

func (s *source) describeDamage() (problems []string) {
	add := func(reason string) {
		if text := s.path + ": " + reason; !slices.Contains(problems, text) {
			problems = append(problems, text)
		}
	}
	if damage := s.reader.Damage(); damage != nil {
		add(damage.Reason)
	}
	for _, loss := range s.reader.Losses() {
		add(loss.Reason)
	}
	if s.unreadable > 0 {
		add("skipped " + humanize.Plural(s.unreadable, "unreadable record"))
	}
	return problems
}
