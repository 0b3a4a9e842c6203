package topology

import (
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"unkai/internal/core/kv"
	"unkai/internal/core/ring"
)

// validate returns the first error in t's settings, nodes, managers, namespaces, indexes or users.
// It checks the number of replica sets, but not their contents.
func (t *Topology) validate() error {
	switch {
	case t.Epoch == 0:
		return fmt.Errorf("invalid epoch 0")
	case !ring.IsValidBucketCount(t.Buckets):
		return fmt.Errorf("%d buckets: must be a power of two from %d to %d",
			t.Buckets, ring.MinBuckets, ring.MaxBuckets)
	case len(t.Nodes) == 0:
		return fmt.Errorf("no nodes")
	case len(t.Managers) == 0:
		return fmt.Errorf("no managers")
	case len(t.ReplicaSets) != t.Buckets:
		return fmt.Errorf("%d replica sets for %d buckets", len(t.ReplicaSets), t.Buckets)
	case len(t.Removed) > maxRemoved || len(t.JobHistory) > maxHistory:
		return fmt.Errorf("the history of %d removed nodes and %d jobs exceeds its limit",
			len(t.Removed), len(t.JobHistory))
	case t.FeatureLevel() > MaxFeatureLevel:
		return fmt.Errorf("the cluster has feature level %d, but this release supports only %d; run a newer release",
			t.FeatureLevel(), MaxFeatureLevel)
	case t.Throttle < 0:
		return fmt.Errorf("invalid throttle of %d bytes per second", t.Throttle)
	case t.AutoReplaceAfter != 0 && t.AutoReplaceAfter < MinAutoReplace:
		return fmt.Errorf("invalid auto-replace delay of %d ms", t.AutoReplaceAfter)
	}
	for i, n := range t.Nodes {
		switch {
		case n.ID == 0 || (i > 0 && n.ID <= t.Nodes[i-1].ID):
			return fmt.Errorf("node %v is out of order", n.ID)
		case n.Seat == 0 || n.Seat > t.MaxSeat:
			return fmt.Errorf("node %v has invalid proposer ID %d (%d assigned)", n.ID, n.Seat, t.MaxSeat)
		case n.Weight < 1 || n.Weight > MaxWeight:
			return fmt.Errorf("node %v has invalid weight %d", n.ID, n.Weight)
		}
	}
	for i, m := range t.Managers {
		_, isMember := t.Node(m)
		isInOrder := i == 0 || m > t.Managers[i-1]
		if !isMember || !isInOrder {
			return fmt.Errorf("manager %v is not a member or is out of order", m)
		}
	}
	if err := CheckQuorum(t.N, t.R, t.W); err != nil {
		return err
	}
	if ModeOf(t.N, t.R, t.W) != Strong {
		return fmt.Errorf("quorums %d:%d:%d do not overlap, which strong keys require", t.N, t.R, t.W)
	}
	if err := t.validateFlushes(t.Epoch); err != nil {
		return err
	}
	if err := t.validateNamespaces(); err != nil {
		return err
	}
	if err := t.validateIndexes(); err != nil {
		return err
	}
	if err := t.checkGroups(); err != nil {
		return err
	}
	return t.validateUsers()
}

// validateSets validates the changed replica sets, or all of them if prev is nil. An unchanged set stays valid,
// because Epoch and MaxSeat only increase. prev describes an earlier topology that has passed validation.
func (p *Placement) validateSets(prev *sealState, changed []kv.Bucket) error {
	if prev == nil {
		for b := range p.ReplicaSets {
			if err := p.validateSet(&p.ReplicaSets[b]); err != nil {
				return fmt.Errorf("bucket %d: %w", b, err)
			}
		}
		return nil
	}
	for _, b := range changed {
		if err := p.validateSet(&p.ReplicaSets[b]); err != nil {
			return fmt.Errorf("bucket %d: %w", b, err)
		}
	}
	return nil
}

func (p *Placement) validateSet(s *ReplicaSet) error {
	if s.Epoch == 0 || s.Epoch > p.Epoch {
		return fmt.Errorf("the replica set has invalid epoch %d", s.Epoch)
	}
	if len(s.Replicas) == 0 {
		return fmt.Errorf("no replicas")
	}
	joinsAndLeaves := len(s.Joining) > 0 && len(s.Leaving) > 0
	isQueuedWhileMigrating := len(s.Queued) > 0 && !s.isStable()
	if joinsAndLeaves || isQueuedWhileMigrating {
		return fmt.Errorf("conflicting migration states")
	}
	for k, list := range [][]kv.Seat{s.Replicas, s.Joining, s.Leaving, s.Queued, s.PendingDelete} {
		isPendingDelete := k == 4 // It can collect the members of several former sets.
		if !isPendingDelete && len(list) > maxReplicas {
			return fmt.Errorf("%d replicas exceed the maximum of %d", len(list), maxReplicas)
		}
		for i, seat := range list {
			if seat == 0 || seat > p.MaxSeat || slices.Contains(list[:i], seat) {
				return fmt.Errorf("proposer ID %d is invalid or duplicated", seat)
			}
		}
	}
	return nil
}

// maxReplicas is the largest N. The two replica sets of a migrating bucket then fit into one quorum.Mask.
const maxReplicas = 16

const _ = uint64(64 - 2*maxReplicas)

// CheckQuorum returns an error if N, R or W is out of range.
func CheckQuorum(n, r, w int) error {
	switch {
	case n < 1 || n > maxReplicas:
		return fmt.Errorf("quorum %d:%d:%d: N must be from 1 to %d", n, r, w, maxReplicas)
	case r < 1 || r > n || w < 1 || w > n:
		return fmt.Errorf("quorum %d:%d:%d: R and W must be from 1 to N", n, r, w)
	}
	return nil
}

// MaxZoneLen is the maximum length of a zone name in bytes.
// Zone names are stored and sent with every topology.
const MaxZoneLen = 64

// CheckZone returns an error if a requested zone name is unsuitable for display in tables. Seal
// accepts any name, so that a bad name cannot block the change that corrects it.
func CheckZone(name string) error {
	switch {
	case len(name) > MaxZoneLen:
		return fmt.Errorf("the zone name is %d bytes long, but the maximum is %d", len(name), MaxZoneLen)
	case !utf8.ValidString(name) || strings.ContainsFunc(name, func(r rune) bool { return !unicode.IsPrint(r) }):
		return fmt.Errorf("invalid zone name %q: must contain only printable UTF-8 characters", name)
	}
	return nil
}
