package eventual

import "unkai/internal/datapath/coordinator"

// deferIfOverQuota defers a read whose local record exceeds what remains of its batch's quotas, and
// reports whether it did. A fetch holds a whole record from each node, and cannot be limited later.
func (t *task) deferIfOverQuota() bool {
	if t.op.Quota == 0 {
		return false
	}
	size := t.localStore.PeekSize(t.bucket, t.hash, t.op.Key)
	if size <= t.batch.budget {
		t.batch.budget -= size
		return false
	}
	*t.result = coordinator.DeferredResult(size)
	return true
}
