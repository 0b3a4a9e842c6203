package repair

import (
	"context"
	"sync"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
)

// comparison is that of a bucket's root with the others'.
type comparison struct {
	bucket unkai.Bucket
	route  *topology.Route
	peers  []unkai.NodeID // those who have answered
	differ bool
	depth  int
	most   int64 // records of the one who has most
	all    bool  // nobody was away
	keys   int64 // that were found to differ
	mine   replica.TreeInfo

	moment   uint64 // when it began
	wanted   bool   // somebody waits for it
	thorough bool   // what changes all the time is repaired too
	why      reason // if not all were compared
	absent   string
	// What became of it: whether nothing differed after all; whether all that
	// differed was changing under the eyes, and has been repaired.
	same, restless              bool
	err                         error
	sent, rounds, failed, bytes int64
}

// pass compares all buckets of this node, or only those that somebody waits for, and repairs
// where they differ.
func (r *Repairer) pass(ctx context.Context, wanted bool) {
	top := r.Topology()
	looks := r.looks(top, wanted)
	if !wanted {
		looks = r.unlike(ctx, top, looks)
	}
	r.compareRoots(ctx, looks)
	var wg sync.WaitGroup
	slots := make(chan struct{}, sessions)
	for i := range looks {
		l := &looks[i]
		if ctx.Err() != nil {
			break
		}
		if !l.differ {
			r.found(l, l.all)
			continue
		}
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			r.stats.differed.Add(1)
			if l.same, l.err = r.repairBucket(ctx, top, l); l.err != nil && ctx.Err() == nil {
				l.keys = max(l.keys, 1)
				r.Log.Debug("failed to finish comparing a bucket; retrying", "bucket", l.bucket, "err", l.err)
			}
			r.found(l, l.same && l.all && l.err == nil)
		})
	}
	wg.Wait()
	r.again(ctx, looks)
}

// found notes what a comparison has found.
func (r *Repairer) found(l *comparison, equal bool) {
	if r.OnBucketEqual != nil && l.mine.Built && (!l.differ || l.same) && l.err == nil && !l.mine.SkippedCorrupt {
		r.OnBucketEqual(l.bucket, l.route.Epoch, l.moment, l.all)
	}
	r.requests.note(l, equal)
	now := r.Now()
	v := &r.verified[l.bucket]
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.first == 0 {
		v.first = now
	}
	v.differ = l.keys
	if equal {
		r.stats.compared.Add(1)
		v.at = now
	}
}

// looks are the buckets that this node leads and has counted; or only those of them
// that somebody waits for.
func (r *Repairer) looks(top *topology.Topology, only bool) []comparison {
	out := make([]comparison, 0, r.led)
	for b := range top.Buckets {
		route := top.Route(unkai.Bucket(b))
		wanted, thorough := r.requests.wants(unkai.Bucket(b))
		if !r.leads(route) {
			r.verified[b].leave()
			continue
		}
		if only && !wanted {
			continue
		}
		l := r.look(unkai.Bucket(b), route)
		l.wanted, l.thorough = wanted, thorough
		if !l.mine.Built {
			l.lacks(counting, r.Self)
			r.found(&l, false)
			continue
		}
		out = append(out, l)
	}
	r.led = max(r.led, len(out))
	return out
}

// look begins the comparison of a bucket with what this node holds of it.
func (r *Repairer) look(b unkai.Bucket, route *topology.Route) comparison {
	moment := r.moment()
	t := r.Replica.TreeInfo(b)
	return comparison{bucket: b, route: route, all: true, mine: t, depth: t.Depth, most: t.Records, moment: moment}
}

func (r *Repairer) moment() uint64 {
	if r.Timestamp == nil {
		return 0
	}
	return r.Timestamp()
}
