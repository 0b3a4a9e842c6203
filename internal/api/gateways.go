package api

import (
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/telemetry/activity"
)

// Gateway describes a gateway that is connected to the responding node.
type Gateway struct {
	ID      string `json:"id"`      // Changes when the gateway restarts
	Address string `json:"address"` // The IP address that it connects from
	// Report is nil if the gateway has not reported recently.
	Report *GatewayReport `json:"report,omitempty"`
}

// Name returns the gateway's host name, or else its IP address.
func (g *Gateway) Name() string {
	if g.Report != nil && g.Report.Host != "" {
		return g.Report.Host
	}
	return g.Address
}

// DisconnectedGateway describes a gateway that has no connection to the responding node.
type DisconnectedGateway struct {
	Host   string `json:"host"`
	Listen string `json:"listen"`
	// HasStopped means that it has shut down gracefully.
	HasStopped bool `json:"stopped,omitempty"`
	// SecondsAgo is the age of its last report to any node.
	SecondsAgo float64 `json:"seconds_ago"`
}

// Limits on the lists in a GatewayReport, which goes to every node.
const (
	MaxProcessFindings  = 16
	MaxUnreachableNodes = 8
)

// GatewayReport is what a gateway periodically sends to every node.
type GatewayReport struct {
	Host        string  `json:"host"`   // Host name of its machine
	Listen      string  `json:"listen"` // Its address for memcached clients
	Version     string  `json:"version"`
	Uptime      float64 `json:"uptime_seconds"`
	Connections int64   `json:"connections"`
	// Client operations since the gateway started.
	Reads    int64 `json:"reads"`
	Writes   int64 `json:"writes"`
	Failures int64 `json:"failures"`
	// Client operations per second in the last few seconds.
	ReadRate    float64 `json:"reads_per_second"`
	WriteRate   float64 `json:"writes_per_second"`
	FailureRate float64 `json:"failures_per_second"`
	// RedisProblems describes the last hour's refused commands, and a collection near the size limit.
	RedisProblems []string `json:"redis_problems,omitempty"`
	// RedisRefusals has the refused commands of RedisProblems as fields.
	RedisRefusals []Refusal `json:"redis_refusals,omitempty"`
	// Problem says why the gateway does not serve its clients well, if so.
	Problem string `json:"problem,omitempty"`

	FeatureLevel int      `json:"level,omitempty"` // The highest that it supports
	Process      *Process `json:"process,omitempty"`
	// Latencies is what its clients have seen in the last few seconds.
	Latencies Latencies `json:"latencies,omitzero"`
	// Stopping marks the last report before a graceful shutdown.
	Stopping bool `json:"stopping,omitempty"`
	// Ephemeral means that the nodes should not expect the gateway to return after a graceful shutdown.
	Ephemeral bool `json:"ephemeral,omitempty"`

	// Findings holds the gateway's most urgent findings, at most [MaxProcessFindings]. A gateway that has none sends
	// an empty list, not nil.
	Findings []Finding `json:"findings,omitzero"`
	// Users holds the connections of each user with clients. Nodes show it only in /v1/users.
	Users map[string]int `json:"users,omitempty"`
	// Unreachable lists the first nodes to which the gateway has no connection.
	Unreachable []string `json:"unreachable,omitempty"`
}

// GatewayMessage is what a gateway sends to a node. The admin API's list of gateways shows only the report.
// /v1/slow and /v1/debug serve the other fields.
type GatewayMessage struct {
	GatewayReport
	// SlowOperations holds the entries of the gateway's slow log since the previous message.
	SlowOperations []activity.SlowOp `json:"slow,omitempty"`
	// Diagnostics responds to GatewayReply.WantsDiagnostics.
	Diagnostics *Diagnostics `json:"diagnostics,omitempty"`
	// ProbeResult responds to GatewayReply.Probe.
	ProbeResult *ProbeResult `json:"probe_result,omitempty"`
}

// IsReport reports whether m has a report, and not the response to a request.
func (m *GatewayMessage) IsReport() bool { return m.Diagnostics == nil && m.ProbeResult == nil }

// GatewayReply is a node's reply to a GatewayMessage.
type GatewayReply struct {
	// SlowThreshold is the threshold of the slow log, if an operator has set it on this node.
	SlowThreshold    time.Duration `json:"slow_above,omitempty"`
	WantsDiagnostics bool          `json:"wants_diagnostics,omitempty"`
	// Probe and WantsDiagnostics are requests to the gateway. They travel in a reply because a node cannot call it.
	Probe *ProbeRequest `json:"probe,omitempty"`
}

// ProbeRequest makes a gateway try new connections to the nodes, before one of them restarts.
type ProbeRequest struct {
	ID uint64 `json:"id"`
	// Skip lists the nodes that are down.
	Skip []kv.NodeID `json:"skip,omitempty"`
	// Restarting is the node that would restart, or 0 for any one.
	Restarting kv.NodeID `json:"restarting,omitempty"`
}

// ProbeResult is the outcome of the [ProbeRequest] with the same ID.
type ProbeResult struct {
	ID    uint64 `json:"id"`
	Error string `json:"error,omitempty"`
}

// RemoveGatewaysRequest is the JSON that removes stopped and lost gateways from the status.
type RemoveGatewaysRequest struct {
	Hosts []string `json:"hosts,omitempty"`
	All   bool     `json:"all,omitempty"` // Instead of Hosts
}

// RemovedGateways is the response to a [RemoveGatewaysRequest].
type RemovedGateways struct {
	Removed []Subject `json:"removed"`
}
