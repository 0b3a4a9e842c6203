package coordinator

import (
	"errors"

	"unkai"
	"unkai/internal/core/round"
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
func loadVisibleItem(item *unkai.Item, visibility *round.Visibility, stored *store.Record) (isFlushed bool) {
	rec := recordOf(stored)
	unique := visibility.VisibleCAS(&rec)
	if unique == 0 {
		*item = unkai.Item{}
		return rec.CAS != 0
	}
	*item = stored.Item
	item.CAS = unique
	return false
}
