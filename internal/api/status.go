// Package api defines the JSON types of the admin API and their text descriptions. Nodes, tools and
// the CLI share them. The JSON keys are released and must not change, so some differ from their fields' names.
//
// A node appears as its ID in hexadecimal. docs/CONCEPTS.md and docs/internals/ARCHITECTURE.md define the general
// terms. This package also uses these terms:
//
//   - A damaged node cannot use its store, and does not serve. A corrupt node serves, but cannot read some records.
//     An impaired node has an [Impairment]. [topology.Topology.RetiredNodes] defines retired nodes.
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

	"unkai"
	"unkai/internal/monitor/latency"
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
	StoreKind, Sync string         `json:"-"`
	Throttle        ThrottleStatus `json:"-"`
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

// ThrottleStatus describes how fast a node copies records to other nodes.
type ThrottleStatus struct {
	Throughput   int64   // bytes in the last second
	Limit        int64   // bytes per second, or 0 without a limit
	LatencyRatio float64 // client latency relative to before the copying, or 0 without clients
	SlowReceiver bool
	Rebuilding   bool  // the copying restores missing replicas
	CopiedBytes  int64 // since the process started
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
	// Expires is the earliest expiry in the chain from the certificate to its CA, in RFC 3339.
	Expires     string `json:"expires"`
	ExpiresUnix int64  `json:"-"`
	// FirstToExpire names the certificate that expires then: "the certificate", "the intermediate
	// certificate SUBJECT" or "the CA certificate SUBJECT".
	FirstToExpire string `json:"first_to_expire,omitempty"`
	Problem       string `json:"problem,omitempty"`
	// IsUnusable means that others reject the certificate now, or may do so after a restart.
	IsUnusable bool `json:"-"`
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
	return &Latency{Batches: batches, P99: seconds(p99)}
}

// StoreStatus is the store's part of a Status. Sizes are in bytes.
type StoreStatus struct {
	Kind        string `json:"kind"`
	Sync        string `json:"sync"`
	Items       int64  `json:"items"`
	Tombstones  int64  `json:"tombstones"`
	Bytes       int64  `json:"bytes"` // Of keys and values
	Used        int64  `json:"used"`  // Of disk or memory
	Limit       int64  `json:"limit"` // 0 means none
	Full        bool   `json:"full"`
	Corrupt     int64  `json:"damaged"`
	Writes      int64  `json:"writes"`
	Syncs       int64  `json:"syncs"`
	CacheHits   int64  `json:"cache_hits"`
	CacheMisses int64  `json:"cache_misses"`
	CacheBytes  int64  `json:"cache_bytes"`
	// UnreadableValues counts the values that a secondary index could not read.
	UnreadableValues int64 `json:"-"`
	// IndexBacklog counts the records whose stale index entries await removal.
	IndexBacklog int64 `json:"-"`
	// The sweeper's backlog: the age of the oldest expired key, the longest wait of a bucket for a
	// purge, and the buckets that await a scan.
	ExpiryBacklogSeconds int64 `json:"-"`
	PurgeBacklogSeconds  int64 `json:"-"`
	SweepBacklogBuckets  int64 `json:"-"`
	// Scanned counts the records that scans have read since startup, by purpose.
	Scanned map[string]int64 `json:"-"`
	// The backlog of compactions; see store.Stats.
	CompactionDebt int64         `json:"-"`
	Level0Depth    int64         `json:"-"`
	WriteStalls    int64         `json:"-"`
	WriteDelay     time.Duration `json:"-"`
	// SyncDurations is the latency of the fsyncs that Syncs counts.
	SyncDurations latency.Snapshot `json:"-"`
	// Evictions counts the keys of cache namespaces that this node has evicted.
	Evictions int64 `json:"evictions"`
}

// ClientsStatus is the part of a Status that describes the memcached and Redis ports.
type ClientsStatus struct {
	Connections    int64 `json:"connections"`
	MaxConnections int   `json:"max_connections"`
	Accepted       int64 `json:"accepted"`
	Rejected       int64 `json:"rejected"`
	IdleClosed     int64 `json:"idle_closed"`
	Failures       int64 `json:"failures"`
	InDoubt        int64 `json:"in_doubt"` // A subset of Failures
	FailureCloses  int64 `json:"-"`        // connections closed to signal a failure
	NoMemory       int64 `json:"no_memory"`
	Panics         int64 `json:"panics"`
	BufferBytes    int64 `json:"buffer_bytes"`
	// Evicted counts the connections that were closed to protect other clients, by cause.
	Evicted map[string]int64 `json:"evicted,omitempty"`
	// RedisRefusals lists the refused Redis commands, the most recent first.
	RedisRefusals []Refusal `json:"redis_refusals,omitempty"`
	// Counts is keyed by memcached stat names such as get_hits.
	Counts map[string]int64 `json:"counts"`
	// Durations is the latency of the operations, by kind.
	Durations [unkai.Kinds]latency.Snapshot `json:"-"`
}

// RepairStatus describes anti-entropy repair of the buckets that this node compares and the records
// that it stores. Counters start with the process.
type RepairStatus struct {
	// OldestBucket is the bucket least recently found identical on all replicas, or nil if there is
	// none. OldestSeconds is how long ago that was.
	OldestSeconds    float64        `json:"oldest_seconds"`
	OldestBucket     *int           `json:"oldest_bucket"`
	Unreconciled     int64          `json:"unreconciled"` // keys that differed at the last comparison
	Equal            int64          `json:"equal"`        // comparisons that found a bucket equal
	Different        int64          `json:"different"`    // comparisons that initially found a difference
	RecordsInstalled int64          `json:"adopted"`      // records copied to this node
	RecordsSent      int64          `json:"brought"`      // records that this node had copied to others
	Rounds           int64          `json:"settled"`      // keys that needed a round
	Failed           int64          `json:"failed"`       // records that a replica failed to store
	Bytes            int64          `json:"bytes"`        // bytes of requests and responses
	CorruptKeys      int64          `json:"damaged"`      // keys that are corrupt and not yet restored
	Restored         int64          `json:"healed"`       // corrupt records restored from replicas
	Purged           int64          `json:"purged"`       // tombstones and obsolete records purged
	PurgeBacklog     []PurgeBacklog `json:"waits"`        // tombstones that cannot be purged yet
	Scrubbed         int64          `json:"-"`            // records checked by the background scrub
	ScrubPasses      int64          `json:"-"`            // complete passes of the scrub
	ScrubCorrupt     int64          `json:"-"`            // corrupt records found by the scrub
	ScrubBucket      int64          `json:"-"`            // the bucket that the scrub reads now or next
	ScrubMismatches  int64          `json:"-"`            // buckets whose tree or counters the scrub corrected
	RebuildBacklog   int64          `json:"-"`            // buckets whose tree or counters await a scan
}

// RoundsStatus is the coordinator's part of a Status.
type RoundsStatus struct {
	Shared   int64 `json:"shared"`   // Operations that shared a consensus round with another
	Expired  int64 `json:"expired"`  // Expired items that were found and removed
	Retried  int64 `json:"retried"`  // Rounds retried because of a newer topology or ballot
	Timeouts int64 `json:"timeouts"` // Operations that timed out
	// BallotsUsed is the fraction of the ballot counters that the node has used, from 0 to 1.
	BallotsUsed float64 `json:"ballots_used"`
}

// PurgeBacklog groups the tombstones that cannot be purged yet for the same reason.
type PurgeBacklog struct {
	// Reason is one of:
	//   - "away": a replica is unreachable
	//   - "silent": a replica is reachable but did not respond
	//   - "different": a replica may hold an older record
	//   - "moving": the bucket is migrating
	//   - "lost": a replica was lost and is not yet replaced
	//   - "data_loss": the operator has not acknowledged a loss in the bucket
	//   - "due": the obstacle is gone, and the next sweep will retry
	Reason string `json:"why"`
	Node   string `json:"node,omitempty"` // The node that blocks the purge, if any
	Items  int64  `json:"items"`
	Bytes  int64  `json:"bytes"` // Size of the keys and records
}
