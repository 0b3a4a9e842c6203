package node

import (
	"errors"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/cluster/watch"
	"unkai/internal/server/frontend"
)

// flushForGateway runs a flush_all that a gateway has forwarded.
func (n *instance) flushForGateway(at int64) error {
	if n.cfg.DisableFlushAll {
		return watch.ErrFlushDisabled
	}
	return n.members.Flush(at)
}

// auditGatewayFlush logs a flush_all from a gateway of an earlier release. Such a gateway has no
// audit log, and does not identify its client.
func (n *instance) auditGatewayFlush(gateway unkai.NodeID, at int64, err error, inDoubt bool) {
	e := api.Event{
		Action:  "flush_all",
		Target:  "cluster",
		Detail:  frontend.FormatFlushTime(at),
		Outcome: api.OutcomeOK,
		Gateway: gateway.String(),
	}
	switch {
	case err == nil:
	case inDoubt:
		e.Outcome, e.Error = api.OutcomeInDoubt, err.Error()
	case errors.Is(err, watch.ErrFlushDisabled):
		e.Outcome, e.Error = api.OutcomeDenied, err.Error()
	default:
		e.Outcome, e.Error = api.OutcomeFailed, err.Error()
	}
	n.process.events.Record(e)
}
