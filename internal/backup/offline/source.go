package offline

import (
	"slices"

	"unkai/internal/base/humanize"
	"unkai/internal/core/causal"
	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
	"unkai/internal/store/disk/salvage"
)

// source reads one store in the data directory of a stopped node, in key order.
//
// Export merges all sources key by key. Each source also states how far its copy can be trusted, because
// the lack of a key is evidence of a delete only in a complete replica (package disaster).
type source struct {
	dir        *nodeDir
	path       string
	reader     *salvage.Reader
	isHints    bool
	isMissing  bool                 // Nothing is left of the store
	next       salvage.StoredRecord // The first record that the merge has not taken; valid if hasNext
	hasNext    bool
	unreadable int // Records that were skipped

	// These fields describe the current bucket.
	bucket        kv.Bucket
	isReplica     bool // The newest topology assigns the bucket to this store
	hasUnreadable bool
}

func (s *source) startBucket(top *topology.Topology, b kv.Bucket) {
	d := s.dir
	s.bucket = b
	s.hasUnreadable = false
	isNodeStore := !s.isHints && !s.isMissing
	// A repeat holds the same state of its node as an earlier directory. A node must count once towards a quorum of
	// intact copies. An old copy is not intact, so it may repeat a node.
	isDuplicate := d.isRepeat && !d.isOldCopy()
	s.isReplica = isNodeStore && !isDuplicate && d.isAssigned(top, b)
}

// isAssigned reports whether a topology, which may be nil, assigns a bucket to this incarnation of the node.
func (d *nodeDir) isAssigned(top *topology.Topology, b kv.Bucket) bool {
	if top == nil {
		return false
	}
	return slices.Contains(top.Route(b).Members, d.id) && slices.Contains(top.ReplicaSets[b].Replicas, d.seat)
}

// findCondition describes the current bucket as far as it has been read. Any store but a replica may
// lack records, and so counts as damaged.
func (s *source) findCondition() disaster.Condition {
	hasLoss := slices.ContainsFunc(s.reader.Losses(), func(l salvage.Loss) bool {
		return l.First <= s.bucket && s.bucket <= l.Last
	})
	switch {
	case !s.isReplica || s.reader.Damage() != nil || hasLoss:
		return disaster.Damaged
	case s.dir.isOldCopy():
		return disaster.Outdated
	}
	return disaster.Intact
}

// takeCopy adds the store's state of a key, which must not be after s.next, to copies. If isWanted is false,
// it only moves past the key.
func (s *source) takeCopy(key *store.Entry, isWanted bool, copies *keyCopies) {
	var record store.Record
	var versions causal.Record
	isUnreadable := false
	if s.hasNext && compareKeys(&s.next.Entry, key) == 0 {
		decoded, err := store.DecodeCausal(&s.next.Record)
		isUnreadable = s.next.IsUnreadable || err != nil
		if !isUnreadable {
			record, versions = s.next.Record, decoded
		}
		s.next, s.hasNext = s.reader.Next()
	}
	if !isWanted {
		return
	}
	c := disaster.Copy{Node: s.dir.id, Condition: s.findCondition(), SeenLaterBy: s.dir.seenLaterBy}
	if isUnreadable {
		s.unreadable++
		s.hasUnreadable, copies.hasUnreadable = true, true
		c.Condition = disaster.Damaged
	}
	if !s.isHints {
		// These bound the tombstones that the store may have purged, which helps to tell a delete from a missed write.
		c.Summary = disaster.Summary{Bounds: store.ReadBounds(s.reader, s.bucket)}
	}
	if c.Condition <= disaster.Outdated && s.dir.top != nil { // Intact or Outdated: complete up to some time
		c.WitnessUpTo = s.dir.top.Epoch // The last epoch for which a missing record can prove a delete
	}
	copies.Copies = append(copies.Copies, c)
	copies.records = append(copies.records, record)
	copies.causal = append(copies.causal, versions)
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
