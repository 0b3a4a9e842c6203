package recovery

import (
	"context"
	"fmt"
	"slices"

	"unkai/internal/base/humanize"
	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
)

// Space describes a node's disk, in bytes. Each survivor reports it before a recovery starts, so that the
// recovery does not suspend the cluster and then run out of space. A survivor needs space to copy the
// readable records of a damaged store, or to receive its buckets if it is empty.
type Space struct {
	Data int64 `json:"data"` // Used by the store
	Free int64 `json:"free"`
	// CopyShortfall is how much more must be free to copy the store.
	CopyShortfall int64 `json:"copy_shortfall,omitempty"`
}

// measureSpace reports a CopyShortfall only if the store is known to need a copy.
// An open store needs one if its corruption hides even the keys, because the recovery must then rebuild it.
func (p *Participant) measureSpace(status StoreStatus) *Space {
	space, served := p.cfg.MeasureSpace(), p.Records.store.Load()
	if space == nil || space.CopyShortfall == 0 || status.NeedsCopy {
		return space
	}
	// The report must arrive within surveyTimeout.
	ctx, cancel := context.WithTimeout(context.Background(), surveyTimeout/3)
	defer cancel()
	if served == nil || !hasUnreadableBlock(ctx, served.Engine, status.Corrupt.Buckets()) {
		space.CopyShortfall = 0
	}
	return space
}

// checkSpace returns an error if a survivor is known to lack the space for its part.
func (s *survey) checkSpace() error {
	for _, id := range s.top.NodeIDs() {
		r := s.reports[id]
		if r == nil || r.Space == nil {
			continue
		}
		missing, purpose := r.Space.CopyShortfall, "copy its damaged store"
		// r.Request is the node's unfinished recovery. That recovery may already have copied buckets to a node
		// that still reports Empty, and the estimate would count them again.
		if r.Preview.Condition == disaster.Empty && r.Request == nil {
			missing, purpose = s.estimateData(id)-r.Space.Free, "receive its buckets"
		}
		if missing > 0 {
			return fmt.Errorf("node %v at %s needs %s more free disk space to %s; free the space, "+
				"move its data directory to a larger disk, or stop it and name it with --lost",
				id, s.addressOf(id), humanize.Bytes(missing), purpose)
		}
	}
	return nil
}

// estimateData returns the size that a node's buckets have on the other survivors.
func (s *survey) estimateData(id kv.NodeID) (total int64) {
	bucketSize := map[kv.NodeID]int64{}
	for i, counts := range s.top.BucketCounts() {
		other := s.top.Nodes[i].ID
		if r := s.reports[other]; r != nil && r.Space != nil && r.Preview.Condition != disaster.Empty {
			bucketSize[other] = r.Space.Data / int64(max(1, counts.Current+counts.Joining+counts.Leaving))
		}
	}
	for b := range s.top.Buckets {
		replicas := s.top.Route(kv.Bucket(b)).CurrentReplicas()
		if !slices.Contains(replicas, id) {
			continue
		}
		var largest int64
		for _, other := range replicas {
			largest = max(largest, bucketSize[other])
		}
		total += largest
	}
	return total
}
