package eventual

import (
	"errors"

	"unkai/internal/datapath/replica"
)

// A write that leaves the value unchanged, such as a touch, can send the value's dot in its place. A replica that
// lacks the value gets the same record again, with the value. To the protocol that is a delayed
// message. Hints and repairs always carry whole records. So do the merges for a preferred replica,
// which trusts its own record and therefore must not miss a write.

// mayOmitValue reports whether the replicas are likely to have the value of the write. The new
// replicas of a migrating bucket would lack it.
// A coordinator that is not a replica writes to its hint store (o.localStore), and always sends the value.
func (o *opState) mayOmitValue() bool {
	if o.localReq.args.UnchangedValue.IsZero() {
		return false
	}
	isReplica := o.localStore == o.batch.coord.cfg.Local
	return isReplica && !o.route.Migrating
}

// tryResendWithValue repeats a merge whose value the replica lacks, also after the operation has ended.
// It reports whether the request will complete again.
func (req *request) tryResendWithValue() bool {
	if req.ValueOf.IsZero() || !errors.Is(req.Err, replica.ErrValueMissing) {
		return false
	}
	cfg := &req.batch.coord.cfg
	cfg.Local.AttachValue(&req.Call, func(ok bool) {
		if !ok || cfg.Remote(req.to).Merge(&req.Call) {
			req.OnCallDone(&req.Call)
		}
	})
	return true
}
