package controller

import (
	"unkai"
	"unkai/internal/core/topology"
)

// overview is what it takes a look at all buckets of a topology to know. While nothing changes
// they are looked at once.
type overview struct {
	of              *topology.Topology
	epoch           unkai.Epoch
	moving          int
	deletes         bool // old copies are to be deleted
	underReplicated bool
}

func (s *Controller) overview(top *topology.Topology) *overview {
	if s.seen.of != top || s.seen.epoch != top.Epoch {
		s.seen = overview{of: top, epoch: top.Epoch, moving: top.CountMigrating(), deletes: top.HasPendingDeletes(), underReplicated: top.CountUnderReplicated() > 0}
	}
	return &s.seen
}
