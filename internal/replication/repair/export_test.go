package repair

import (
	"context"
	"unkai"
)

// Pass compares all buckets once, and repairs where they differ.
func (r *Repairer) Pass(ctx context.Context) {
	r.init()
	r.pass(ctx, false)
}

// Verified is when a bucket was last found equal at all its replicas; 0: it was not.
func (r *Repairer) Verified(b unkai.Bucket) int64 {
	r.init()
	v := &r.verified[b]
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.at
}
