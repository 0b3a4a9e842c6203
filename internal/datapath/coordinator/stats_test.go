package coordinator

// Stats counts uncommon events only, so that the fast path does not update a counter that all cores
// share.
type Stats struct {
	Shared   int64 // operations that another operation's round served
	Expired  int64 // expired items replaced by tombstones
	Retried  int64 // rounds retried with a newer epoch or ballot
	Timeouts int64 // operations that timed out
	Prepared int64 // rounds that ran phase 1
	Hedged   int64 // reads sent to extra replicas after a delay
}

// Stats returns the current counters.
func (c *Coordinator) Stats() Stats {
	n := &c.counters
	return Stats{
		Shared: n.shared.Load(), Expired: n.expired.Load(), Retried: n.retried.Load(),
		Timeouts: n.timeouts.Load(), Prepared: n.prepared.Load(), Hedged: n.hedged.Load(),
	}
}
