package api

import (
	"context"
	"encoding/json"
)

// Process describes the operating system process of a node or gateway.
type Process struct {
	Version string  `json:"version"`
	Uptime  float64 `json:"uptime_seconds"`
	// CPU is the number of cores that the process used in the last few seconds, out of Cores. Both are
	// 0 for an embedded node.
	CPU   float64 `json:"cpu_cores_used"`
	Cores int     `json:"cpu_cores"`
	// MemoryBytes is the resident memory, or 0 if it is unknown. MemoryLimit is that of the cgroup.
	MemoryBytes int64 `json:"memory_bytes,omitempty"`
	MemoryLimit int64 `json:"memory_limit_bytes,omitempty"`
	// CertificateExpires is TLSStatus.Expires.
	CertificateExpires string `json:"certificate_expires,omitempty"`
	// Metrics is the listen address of the metrics port, or "".
	Metrics string `json:"metrics,omitempty"`
	// Settings holds the values of the [ReplySettings]. It is nil for an embedded node.
	Settings map[string]string `json:"settings,omitempty"`
}

// ReplySettings are the flags that change the replies to clients. The status warns if processes that serve the same
// clients differ in them. Only gateways have the flag "prefix".
var ReplySettings = []string{"redis-non-atomic", "max-value", "disable-flush-all", "flush-prefix", "prefix"}

// Setting is the value of a flag in a running process. No flag holds a secret.
type Setting struct {
	Name      string `json:"name"`
	Value     string `json:"value"`
	IsDefault bool   `json:"default,omitempty"`
}

// SettingsList is the JSON of /v1/settings.
type SettingsList struct {
	Nodes []NodeSettings `json:"nodes"`
	// Unresponsive lists the nodes that are down.
	Unresponsive []string `json:"unresponsive,omitempty"`
}

// NodeSettings holds the settings of one node. An embedded node has none.
type NodeSettings struct {
	Node     string    `json:"node"`
	Settings []Setting `json:"settings"`
}

// TargetGroup is an entry of Prometheus's HTTP service discovery.
type TargetGroup struct {
	Targets []string          `json:"targets"`
	Labels  map[string]string `json:"labels"`
}

// The labels of a TargetGroup.
const (
	// LabelName is the host name of a gateway, or the ID of a node.
	LabelName = "__meta_unkai_name"
	// LabelRedundant is "true" for the responding node while other nodes are up to list it. Prometheus
	// keeps the last response of a node that is down, so only a node that does not list itself
	// disappears once it is replaced.
	LabelRedundant = "__meta_unkai_redundant"
)

// Diagnostics is the JSON of /v1/debug: what one process contributes to a bug report.
type Diagnostics struct {
	Status   json.RawMessage `json:"status"` // A Status, which may have fields of a later release
	Settings []Setting       `json:"settings"`
	Events   []Event         `json:"events"`
	Metrics  string          `json:"metrics"` // In Prometheus's text format
	// Profiles holds Go profiles by file name.
	Profiles map[string][]byte `json:"profiles"`
	// Problems describes the parts that could not be collected.
	Problems []string `json:"problems,omitempty"`
}

// ProcessInspector reports on the processes of a cluster.
type ProcessInspector interface {
	NodeSettings(ctx context.Context) (SettingsList, error)
	NodeTargets(ctx context.Context) ([]TargetGroup, error)
	GatewayTargets(ctx context.Context) ([]TargetGroup, error)
	// ListUserClients returns the clients of each user, at the nodes and gateways that respond.
	ListUserClients(ctx context.Context) map[string][]UserClients
	// ConnectedGateways sends no request.
	ConnectedGateways() []Gateway
	// RemoveGateways makes all nodes stop expecting gateways that are stopped or lost.
	RemoveGateways(ctx context.Context, req RemoveGatewaysRequest) (RemovedGateways, error)
	// Diagnostics returns those of the node or gateway with the given ID, or of this node for "".
	Diagnostics(ctx context.Context, id string) (*Diagnostics, error)
}
