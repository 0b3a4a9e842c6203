package coordinator

import (
	"errors"

	"unkai/internal/core/kv"
	"unkai/internal/core/round"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// This file translates the replicas' responses into the terms of package round.

// responseOf returns the response to a completed call other than a successful prepare.
func responseOf(call *replica.Call) (r round.Response) {
	r.Status = statusOf(call)
	r.Record = recordOf(&call.Found.Record)
	r.Promised = call.HighestBallot
	return r
}

// observeResponse is responseOf for a call to one of several replicas. It learns from a call that has not succeeded.
// A Fenced response has put the replica's epoch in call.Epoch.
func (c *Coordinator) observeResponse(call *replica.Call, from kv.NodeID, route *topology.Route) round.Response {
	switch {
	case call.Status == replica.Rejected:
		c.observeRejection(call.HighestBallot)
	case call.Status != replica.Fenced:
	case call.Epoch > route.Epoch:
		c.cfg.OnNewerTopology(from)
		return round.Response{Status: round.Fenced, IsAhead: true}
	case call.Epoch < route.Epoch && c.isStalled(from): // It will not catch up before a retry
		call.Status = replica.Failed
		call.Err = ErrTooFewReplicas
	}
	return responseOf(call)
}

// promiseOf returns the response to a successful prepare.
func promiseOf(call *replica.Call) round.Response {
	rec := &call.Found.Record
	return round.Response{Status: round.OK, Record: recordOf(rec), Promised: rec.Promise, MinBallot: call.MinBallot}
}

func statusOf(call *replica.Call) round.Status {
	switch {
	case call.Status == replica.OK:
		return round.OK
	case call.Status == replica.Rejected:
		return round.Rejected
	case call.Status == replica.Fenced:
		return round.Fenced
	case call.Status == replica.Unknown:
		return round.Unknown
	case errors.Is(call.Err, store.ErrFull):
		return round.Full
	case errors.Is(call.Err, replica.ErrValueMissing):
		return round.ValueMissing
	}
	return round.Failed
}

func recordOf(rec *store.Record) round.Record {
	out := round.Record{Ballot: rec.Ballot, Epoch: rec.Epoch}
	if rec.Ballot != 0 && !rec.Tombstone {
		out.CAS = rec.Item.CAS
	}
	return out
}

// loadVisibleItem sets item to that of a record, or to the zero Item if it is deleted or flushed. It
// reports whether a flush has hidden an item.
func loadVisibleItem(item *kv.Item, visibility *round.Visibility, stored *store.Record) (isFlushed bool) {
	rec := recordOf(stored)
	unique := visibility.VisibleCAS(&rec)
	if unique == 0 {
		*item = kv.Item{}
		return rec.CAS != 0
	}
	*item = stored.Item
	item.CAS = unique
	return false
}
