package gatewaylink

import (
	"context"
	"encoding/json"
	"iter"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/peer"
)

// ReportTimeout limits the wait for a node to acknowledge a report. The wait can be short, because the
// next report makes up for a lost one.
const ReportTimeout = time.Second

// MaxReportInterval is the longest time between two reports of a gateway.
const MaxReportInterval = 5 * time.Second

// ReportResult is one node's response to a report.
type ReportResult struct {
	Node  kv.NodeID
	Reply api.GatewayReply
	Err   error
}

// SendReport sends a gateway's report to every connected node, and yields the results as they arrive. It does not
// retry, because the counters are cumulative and the next report makes up for a lost one. A slow node gets the report
// too, or it would find the gateway lost.
//
// A report holds the gateway's client statistics, which the nodes show in their list of gateways. A reply can
// set the threshold of the gateway's slow log, or request diagnostics for 'unkai debug'.
func (w *Watcher) SendReport(ctx context.Context, report *api.GatewayMessage) iter.Seq[ReportResult] {
	return func(yield func(ReportResult) bool) {
		nodes := w.listNodes(w.cfg.Network.IsAlive)
		body, err := w.encodeReport(report)
		if err != nil {
			yield(ReportResult{Err: err})
			return
		}
		ctx, cancel := context.WithTimeout(ctx, ReportTimeout)
		defer cancel()
		results := make(chan ReportResult, len(nodes))
		for _, id := range nodes {
			go func() { results <- w.callReport(ctx, id, body) }()
		}
		for range nodes {
			if !yield(<-results) {
				return
			}
		}
	}
}

func (w *Watcher) callReport(ctx context.Context, id kv.NodeID, body []byte) ReportResult {
	var resp response
	text, err := peer.CallSync(ctx, w.cfg.Network, id, peer.MsgWatch, body)
	if err == nil {
		err = json.Unmarshal(text, &resp)
	}
	return ReportResult{id, resp.Reply, err}
}

// SendResult sends diagnostics or a probe result to the node that requested them.
func (w *Watcher) SendResult(ctx context.Context, to kv.NodeID, result *api.GatewayMessage) error {
	body, err := w.encodeReport(result)
	if err != nil {
		return err
	}
	_, err = peer.CallSync(ctx, w.cfg.Network, to, peer.MsgWatch, body)
	return err
}

func (w *Watcher) encodeReport(report *api.GatewayMessage) ([]byte, error) {
	return json.Marshal(request{Report: report})
}
