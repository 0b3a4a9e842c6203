package node

import (
	"errors"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/cluster/watch"
	"unkai/internal/server/frontend"
)

// auditGatewayFlush logs a flush_all from a gateway of release 0.2.0 or earlier. Such a gateway has no
// audit log, and does not identify its client.
func (e *env) auditGatewayFlush(gateway unkai.NodeID, at int64, err error, inDoubt bool) {
	event := api.Event{
		Action:  "flush_all",
		Target:  "cluster",
		Detail:  frontend.FormatFlushTime(at),
		Outcome: api.OutcomeOK,
		Gateway: gateway.String(),
	}
	switch {
	case err == nil:
	case inDoubt:
		event.Outcome, event.Error = api.OutcomeInDoubt, err.Error()
	case errors.Is(err, watch.ErrFlushDisabled):
		event.Outcome, event.Error = api.OutcomeDenied, err.Error()
	default:
		event.Outcome, event.Error = api.OutcomeFailed, err.Error()
	}
	e.process.events.Record(event)
}
