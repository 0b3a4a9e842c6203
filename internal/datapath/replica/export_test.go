package replica

import "unkai/internal/core/kv"

// TreeCorrections returns the number of rebuilds that found a bucket's tree or counters wrong.
func (r *Local) TreeCorrections(b kv.Bucket) int64 { return r.Trees.buckets[b].corrections.Load() }
