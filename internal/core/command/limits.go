package command

import "unkai/internal/core/kv"

// This file enforces the limits of a key's namespace on an operation. kv.Op.Limits can reject a write
// that needs more space, and can cap an expiration time. An eviction is a delete that frees space. It
// applies only if the limits allow the key to be evicted.

// applyLimited is ApplyInPlace for an operation that has Limits or is an eviction.
func (env Env) applyLimited(it *kv.Item, op *kv.Op, res *kv.Result, scratch []byte) (Effect, []byte) {
	old, limits := *it, op.Limits
	expired := env.hasExpired(it)
	refuse := func(status kv.Status, err error) Effect {
		*it, *res = old, kv.Result{Status: status, Err: err, ExpiryBefore: old.Expiry}
		if expired {
			*it = kv.Item{}
		}
		return Effect{Changed: expired}
	}
	if op.Evict {
		switch {
		case limits == nil || !limits.IsEvictable(op.Key):
			return refuse(kv.NotStored, nil), scratch
		case op.Compare && old.Exists() && !expired && old.Expiry != op.Expiry:
			// op.Expiry is the expiration time that the key had when it was chosen for eviction. The CAS unique
			// alone would not reveal a touch since then.
			return refuse(kv.Exists, nil), scratch
		}
	}
	effect, scratch := env.applyUnlimited(it, op, res, scratch)
	if res.Status != kv.OK || !it.Exists() {
		return effect, scratch
	}
	// UnseenBytes is what the write replaces apart from old.Value: siblings, or a value that was not read.
	growth := storedSize(op.Key, it) - storedSize(op.Key, &old) - env.UnseenBytes
	for i := range op.Beside {
		growth += len(op.Beside[i].Value)
	}
	if growth > 0 && op.Kind != kv.Touch {
		if err := limits.AdmitGrowth(op.Key, growth); err != nil {
			return refuse(kv.Failed, err), scratch
		}
	}
	if effect.Changed || op.Retouch || op.Kind == kv.Touch {
		if capped := CapExpiry(op, it.Expiry); capped != it.Expiry {
			it.Expiry, res.Item.Expiry, effect.Changed = capped, capped, true
		}
	}
	return effect, scratch
}

// CapExpiry lowers an expiration time to the maximum that op.Limits allows.
func CapExpiry(op *kv.Op, expiry int64) int64 {
	if op.Limits == nil {
		return expiry
	}
	if limit := op.Limits.MaxExpiry(op.Key); limit != 0 && (expiry == 0 || expiry > limit) {
		return limit
	}
	return expiry
}

func storedSize(key []byte, it *kv.Item) int {
	if !it.Exists() {
		return 0
	}
	return len(key) + len(it.Value)
}

// RemoveOldValue returns the operation that follows an unconditional set which was rejected for its size or for lack
// of space. It deletes key only if the key belongs to a cache. As in memcached, readers then miss instead of getting
// an outdated value. The client gets the error of its set even if this operation fails.
func RemoveOldValue(key []byte) kv.Op { return kv.Op{Kind: kv.Delete, Key: key, Evict: true} }
