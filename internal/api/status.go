// Package api defines the JSON types of the admin API and their text descriptions. Nodes, tools and
// the CLI share them. The JSON keys are released and must not change, so some differ from their fields' names.
//
// A node appears as its ID in hexadecimal. docs/CONCEPTS.md and docs/internals/ARCHITECTURE.md define the general
// terms. This package also uses these terms:
//
//   - A damaged node cannot use its store, and does not serve. A corrupt node serves, but cannot read some records.
//     An impaired node has a [Finding] with an [Effect].
//     [topology.Topology.RetiredNodes] defines retired nodes.
//   - A recovery (unkai recover) returns the surviving nodes to service after a loss that the quorums do not
//     tolerate. Package cluster/recovery implements it, and [DataLoss] lists what it could not restore. Package
//     core/disaster defines exact, suspect and lost buckets.
//
// A [Status] is one process's report. Package health/verdict derives its [Verdict] from its [Finding] values.
// [FaultTolerance] and [UnderReplication] describe the replicas. An [Operator] previews a change as a
// [Plan] and runs it as a [Job]. A [Forecast] announces an automatic one.
//
// Many fields repeat the state of a component, whose package defines the terms: controller (auto-replace, spare nodes),
// recovery (obstacles), repair (verified buckets), throttle (latency ratios), admission (overload) and clock (verified
// time).
package api

import (
	"cmp"
	"time"

	"unkai/internal/telemetry/stat"
)

// Status is the JSON of /v1/status. Most fields from Incarnation on are unset unless the process is
// serving. A node that does not serve may still report FaultTolerance, Warnings and RecoveryAdvice.
type Status struct {
	Ready   bool    `json:"ready"`
	State   string  `json:"state"`             // "serving", or the reason for not serving
	Gateway bool    `json:"gateway,omitempty"` // The process is a gateway
	Version string  `json:"version"`
	Uptime  float64 `json:"uptime_seconds"`
	Node    string  `json:"node"`
	Verdict

	// Damage is why the node cannot use its store, or "". Such a node does not serve, but reports
	// FaultTolerance if it knows the topology.
	Damage string `json:"damage,omitempty"`

	Addresses Addresses  `json:"addresses"`
	TLS       *TLSStatus `json:"tls,omitempty"`

	Clock *ClockStatus `json:"clock,omitempty"`
	// ForeignAddresses are the --join addresses that belong to another cluster.
	ForeignAddresses []string `json:"foreign_join_addresses,omitempty"`

	Problem     string  `json:"problem,omitempty"` // Why a serving process is degraded
	Zone        string  `json:"zone,omitempty"`
	Incarnation uint32  `json:"incarnation,omitempty"`
	Epoch       uint32  `json:"epoch,omitempty"`
	Buckets     int     `json:"buckets,omitempty"`
	Quorum      *Quorum `json:"quorum,omitempty"`
	// ConfiguredN is the configured replication factor. It exceeds Quorum.N while there are fewer nodes.
	ConfiguredN int            `json:"configured_n,omitempty"`
	Store       *StoreStatus   `json:"store,omitempty"`
	Clients     *ClientsStatus `json:"clients,omitempty"`
	Rounds      *RoundsStatus  `json:"rounds,omitempty"`
	Job         *Job           `json:"job,omitempty"` // The cluster's running job
	// AutoReplaceSeconds is how long a node may be down before it is replaced; 0 means never.
	AutoReplaceSeconds *float64        `json:"auto_replace_seconds,omitempty"`
	Forecasts          []Forecast      `json:"prospects,omitempty"`
	Operations         *OperationStats `json:"operations,omitempty"`
	Overload           *Overload       `json:"overload,omitempty"`
	Latencies          *Latencies      `json:"latencies,omitempty"`
	ClientLatencies    Latencies       `json:"client_latencies,omitzero"` // As seen by this process's own clients
	FaultTolerance     *FaultTolerance `json:"survival,omitempty"`        // Of the whole cluster
	// DataLoss describes the whole cluster. It is nil unless a loss awaits acknowledgment.
	DataLoss *DataLoss `json:"data_loss,omitempty"`
	// HintLoss describes all reachable nodes. An entry stays until an operator acknowledges it.
	HintLoss []HintLoss `json:"hint_loss,omitempty"`
	// Warnings has the texts of the findings with [SeverityWarning].
	Warnings []string `json:"warnings,omitempty"`
	// IncarnationsUsed counts the incarnations of all nodes in the life of the cluster.
	IncarnationsUsed int `json:"incarnations_used,omitempty"`
	// Namespaces holds this node's share of each namespace's counts.
	Namespaces []Namespace    `json:"namespaces,omitempty"`
	Eventual   *EventualStats `json:"always_writable,omitempty"`
	Links      []Link         `json:"links,omitempty"` // To the other members
	// ZoneTraffic omits a node's own zone. A gateway has no zone and lists all of them.
	ZoneTraffic []ZoneTraffic  `json:"zone_traffic,omitempty"`
	Manager     *ManagerStatus `json:"deciding,omitempty"`
	Repair      *RepairStatus  `json:"repair,omitempty"`
	// Recoveries is the number of the cluster's last finished recovery.
	Recoveries int `json:"recoveries,omitempty"`
	RecoveryAdvice

	// The remaining fields are not in the JSON. They are mainly for /readyz and the metrics.

	// NodeHealth is also set at a gateway, which has no FaultTolerance.
	NodeHealth NodeHealth `json:"-"`
	// Host is a gateway's host name.
	Host string `json:"-"`
	// Split is the finding about ForeignAddresses, or nil.
	Split *Finding `json:"-"`
	// IsInMinority is true while a node reaches at most half of the nodes, including itself. The other nodes
	// may then be serving without it.
	IsInMinority bool `json:"-"`
	// DroppedLogLines counts the lines that a blocked log has lost.
	DroppedLogLines int64 `json:"-"`
	// RejectReason is why new clients should use another node although this one is ready, or "".
	RejectReason string `json:"-"`
	// LacksQuorum is true while most strong keys are unavailable through this process.
	LacksQuorum bool `json:"-"`
	// AwaitingReplicas is true while a node is empty or is being refilled.
	AwaitingReplicas bool `json:"-"`
	// StoreKind and Sync are known before Store is.
	StoreKind, Sync string `json:"-"`
	// Stats holds the statistics of the components; see [Status.SetStats].
	Stats stat.Set `json:"-"`
	// LastBackupAt is when the last backup of all keys completed, in Unix milliseconds; 0 if unknown.
	LastBackupAt int64 `json:"-"`
}

// Subject returns the subject of the findings about the reporting node or gateway.
func (s *Status) Subject() Subject {
	if s.Gateway {
		return GatewaySubject(cmp.Or(s.Host, "on this host"), s.Addresses.Listen)
	}
	return NodeSubject(s.Node)
}

// Addresses are the listen addresses of a node or gateway. That of a disabled port is "off". A gateway
// leaves Peer and Sentinel empty.
type Addresses struct {
	Listen   string `json:"listen"`
	Peer     string `json:"peer"`
	HTTP     string `json:"http"`
	Redis    string `json:"redis"`
	Sentinel string `json:"sentinel,omitempty"` // Only nodes have it
}

// TLSStatus describes the certificate of a process.
type TLSStatus struct {
	Certificate string `json:"certificate"` // The name that it was issued for
	// Expires is the earliest expiry in the chain from the certificate to its CA, in whole seconds.
	Expires time.Time `json:"expires"`
	// FirstToExpire names the certificate that expires then: "the certificate", "the intermediate
	// certificate SUBJECT" or "the CA certificate SUBJECT".
	FirstToExpire string `json:"first_to_expire,omitempty"`
	Problem       string `json:"problem,omitempty"`
	// IsUnusable means that others reject the certificate now, or may do so after a restart.
	IsUnusable bool `json:"-"`
	HasExpired bool `json:"-"`
	// ExcludesClients means that the certificate has expired, and that clients must use TLS.
	ExcludesClients bool `json:"-"`
}

// Quorum is the effective replication factor, read quorum and write quorum.
type Quorum struct {
	N int `json:"n"`
	R int `json:"r"`
	W int `json:"w"`
}

// Latencies describes recent operations. In Status.Latencies, they are those that the node coordinated,
// including forwarded ones.
type Latencies struct {
	Reads  *Latency `json:"reads"` // nil if there were none
	Writes *Latency `json:"writes"`
}

// P99 returns the p99 latencies in seconds, or 0 where there was no operation.
func (l *Latencies) P99() (read, write float64) {
	if l != nil && l.Reads != nil {
		read = l.Reads.P99
	}
	if l != nil && l.Writes != nil {
		write = l.Writes.P99
	}
	return read, write
}

// Latency is the latency of read or write batches.
type Latency struct {
	Batches int     `json:"batches"`
	P99     float64 `json:"p99_seconds"`
}

// NewLatency returns a Latency, or nil if batches is 0.
func NewLatency(batches int, p99 time.Duration) *Latency {
	if batches == 0 {
		return nil
	}
	return &Latency{Batches: batches, P99: Seconds(p99)}
}
