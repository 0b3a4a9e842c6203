package coordinator

import "unkai"

// A round obtains its turn before it first prepares or proposes, and releases it when it ends. A round that
// only confirms a value needs none. See package handover.

func (c *Coordinator) needsTurn(r *round) bool { return c.cfg.Turns != nil && !r.turn.IsHeld() }

// acquireTurn reports whether the round has obtained its turn at once. Otherwise the caller must return
// more, as in runRound. A round that waits starts again, because the key may change during the wait.
func (c *Coordinator) acquireTurn(w *worker, r *round) (isHeld, more bool) {
	isHeld, err := c.cfg.Turns.Acquire(&r.turn, r.top, r.top.LocateKey(r.key, &r.placement), r)
	if err != nil {
		return false, c.failTasks(w, r, unkai.Result{Status: unkai.Failed, Err: WrapTooFewReplicas(err)})
	}
	if !isHeld {
		c.requeueTasks(r, r.serving)
		r.step = stepStart
	}
	return isHeld, false
}

// OnTurn implements handover.Waiter.
func (r *round) OnTurn() { r.wakeLeader() }

// peerCounter returns a ballot counter that other replicas may have promised for any key of a bucket.
func (c *Coordinator) peerCounter(b unkai.Bucket) uint64 {
	counter := c.peerCeiling.Load()
	if c.cfg.Turns != nil {
		counter = max(counter, c.cfg.Turns.PeerCounter(b))
	}
	return counter
}
