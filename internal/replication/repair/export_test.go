package repair

import (
	"context"
	"unkai"
)

// Pass runs one full repair pass.
func (r *Repairer) Pass(ctx context.Context) {
	r.init()
	r.runPass(ctx, false, true)
}

// Verified returns when a bucket was last found equal on all replicas, or 0 if never.
func (r *Repairer) Verified(b unkai.Bucket) int64 {
	r.init()
	v := &r.verified[b]
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.verifiedAt
}
