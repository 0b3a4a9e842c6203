package gateway

import (
	"context"
	"errors"
	"fmt"
	"os"

	"unkai/internal/api"
	"unkai/internal/security/audit"
	"unkai/internal/telemetry/retries"
)

// maxUnreportedEvents limits the audit events that wait to be sent to a node.
// The queue grows while no node responds, and a client's request must not wait for it.
const maxUnreportedEvents = 64

// recordAudit logs an audit event, and queues it for the cluster's list of events. The gateway's
// log has the event even if the queue is full. A repeated bulk read, such as the next page of a listing, is
// neither logged nor queued.
func (gw *Gateway) recordAudit(e api.Event) {
	if !gw.events.RecordIfNew(e) {
		return
	}
	changedNothing := e.IsBulkRead() || !audit.MayHaveTakenEffect(&e)
	if changedNothing && len(gw.unreported) >= maxUnreportedEvents/2 {
		return // Reads and rejected requests must leave space for changes.
	}
	select {
	case gw.unreported <- e:
	default:
	}
}

// reportEvents sends the queued audit events to nodes until ctx ends.
func (gw *Gateway) reportEvents(ctx context.Context) {
	name := gw.cfg.Listen
	if host, err := os.Hostname(); err == nil {
		name = fmt.Sprintf("%s (%s)", host, gw.cfg.Listen)
	}
	for {
		select {
		case <-ctx.Done():
			return
		case e := <-gw.unreported:
			e.Gateway = name
			var err error
			if !gw.watcher.ReportEvent(ctx, &e) {
				err = errors.New("no node has stored the last one")
				gw.cfg.Log.Debug("no node stored an audit event", "action", e.Action)
			}
			gw.retries.Record(retries.AuditEvents, 0 /* subject */, err)
		}
	}
}

// listEvents returns this gateway's own events.
func (gw *Gateway) listEvents(context.Context) (api.EventList, error) {
	return api.EventList{Events: audit.Merge(gw.events.Recent())}, nil
}
