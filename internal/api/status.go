// Package api has the JSON that nodes, tools and the command line share, and how it is
// said in words. Its keys are released: they stay.
package api

import "time"

// Status is the JSON of /v1/status. Of a node that does not serve, the parts
// from Incarnation on are missing.
type Status struct {
	Ready   bool    `json:"ready"`
	State   string  `json:"state"`             // "serving", or why not
	Gateway bool    `json:"gateway,omitempty"` // it is one, and no node
	Version string  `json:"version"`
	Uptime  float64 `json:"uptime_seconds"`
	Node    string  `json:"node"`

	Addresses Addresses  `json:"addresses"`
	TLS       *TLSStatus `json:"tls,omitempty"`

	Clock *ClockStatus `json:"clock,omitempty"`
	// ForeignAddresses are the --join addresses that belong to another cluster.
	ForeignAddresses []string `json:"foreign_join_addresses,omitempty"`

	Problem     string         `json:"problem,omitempty"` // what is wrong though it serves
	Zone        string         `json:"zone,omitempty"`
	Incarnation uint32         `json:"incarnation,omitempty"`
	Epoch       uint32         `json:"epoch,omitempty"`
	Buckets     int            `json:"buckets,omitempty"`
	Quorum      *Quorum        `json:"quorum,omitempty"`
	Store       *StoreStatus   `json:"store,omitempty"`
	Clients     *ClientsStatus `json:"clients,omitempty"`
	Rounds      *RoundsStatus  `json:"rounds,omitempty"`
	Job         *Job           `json:"job,omitempty"` // that runs, in the whole cluster
	// AutoReplaceSeconds is after how many seconds of silence a node is replaced by itself; 0:
	// never. Prospects are what becomes of nodes by itself, or why it does not.
	AutoReplaceSeconds *float64        `json:"auto_replace_seconds,omitempty"`
	Forecasts          []Forecast      `json:"prospects,omitempty"`
	Operations         *OperationStats `json:"operations,omitempty"`
	Latencies          *Latencies      `json:"latencies,omitempty"`
	FaultTolerance     *FaultTolerance `json:"survival,omitempty"` // of the whole cluster
	// Namespaces, if there are any, with this node's part of their figures.
	Namespaces []Namespace    `json:"namespaces,omitempty"`
	Eventual   *EventualStats `json:"always_writable,omitempty"`
	Links      []Link         `json:"links,omitempty"` // to the other members
	Manager    *ManagerStatus `json:"deciding,omitempty"`
	Repair     *RepairStatus  `json:"repair,omitempty"`

	// The remaining fields are for /readyz and the metrics only.

	// RejectReason is why new clients should use another node although this one is ready, or "".
	RejectReason string `json:"-"`
	// StoreKind and Sync are known before Store is.
	StoreKind, Sync string         `json:"-"`
	Throttle        ThrottleStatus `json:"-"`
}

// ThrottleStatus describes how fast a node copies records to other nodes.
type ThrottleStatus struct {
	Throughput   int64   // bytes in the last second
	Limit        int64   // bytes per second, or 0 without a limit
	LatencyRatio float64 // client latency relative to before the copying, or 0 without clients
	SlowReceiver bool
}

// Addresses say where a node listens; empty: nowhere.
type Addresses struct {
	Listen string `json:"listen"`
	Peer   string `json:"peer"`
	HTTP   string `json:"http"`
}

// TLSStatus says how the certificate of a process is.
type TLSStatus struct {
	Certificate string `json:"certificate"` // for whom it is
	Expires     string `json:"expires"`     // RFC 3339
	ExpiresUnix int64  `json:"-"`
	Problem     string `json:"problem,omitempty"`
}

// Quorum is N:R:W as it is in effect.
type Quorum struct {
	N int `json:"n"`
	R int `json:"r"`
	W int `json:"w"`
}

// Latencies are how long operations took of late that this node has coordinated, for its own
// clients and those of others.
type Latencies struct {
	Reads  *Latency `json:"reads"` // null: there were none
	Writes *Latency `json:"writes"`
}

// Latency is that of one kind of them, which may have come several at once.
type Latency struct {
	Batches int     `json:"batches"`
	P99     float64 `json:"p99_seconds"`
}

// NewLatency is one of so many batches; nil of none.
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
	Bytes       int64  `json:"bytes"`
	Used        int64  `json:"used"`
	Limit       int64  `json:"limit"`
	Full        bool   `json:"full"`
	Corrupt     int64  `json:"damaged"`
	Writes      int64  `json:"writes"`
	Syncs       int64  `json:"syncs"`
	CacheHits   int64  `json:"cache_hits"`
	CacheMisses int64  `json:"cache_misses"`
	CacheBytes  int64  `json:"cache_bytes"`
	// UnreadableValues counts the values that a secondary index could not read.
	UnreadableValues int64 `json:"-"`
}

// ClientsStatus is the front door's part of a Status.
type ClientsStatus struct {
	Connections    int64 `json:"connections"`
	MaxConnections int   `json:"max_connections"`
	Accepted       int64 `json:"accepted"`
	Rejected       int64 `json:"rejected"`
	IdleClosed     int64 `json:"idle_closed"`
	Failures       int64 `json:"failures"`
	InDoubt        int64 `json:"in_doubt"` // of the failures
	FailureCloses  int64 `json:"-"`        // connections closed to signal a failure
	NoMemory       int64 `json:"no_memory"`
	Panics         int64 `json:"panics"`
	BufferBytes    int64 `json:"buffer_bytes"`
	// Counts by memcached's names: get_hits and so on.
	Counts map[string]int64 `json:"counts"`
}

// RepairStatus is what comparing replicas has come to: of the buckets that this node
// compares, and of the records that it holds. Counters count from the start.
type RepairStatus struct {
	// OldestSeconds is how many seconds ago the bucket was found equal at all its replicas
	// for which that is longest ago, and Bucket which that is; null: there is none.
	OldestSeconds    float64        `json:"oldest_seconds"`
	OldestBucket     *int           `json:"oldest_bucket"`
	Unreconciled     int64          `json:"unreconciled"` // keys not equal at the last look
	Equal            int64          `json:"equal"`        // comparisons that found a bucket equal
	Different        int64          `json:"different"`    // that did not at first
	RecordsInstalled int64          `json:"adopted"`      // records taken over here
	RecordsSent      int64          `json:"brought"`      // records that others took over because of this node
	Rounds           int64          `json:"settled"`      // keys that needed a round
	Failed           int64          `json:"failed"`       // records that a store could not take over
	Bytes            int64          `json:"bytes"`        // of questions and answers
	CorruptKeys      int64          `json:"damaged"`      // keys whose records are damaged and not healed yet
	Restored         int64          `json:"healed"`       // damaged records that gave way to others
	Purged           int64          `json:"purged"`       // records of what is gone, forgotten
	PurgeBacklog     []PurgeBacklog `json:"waits"`        // tombstones that cannot be forgotten yet
	Scrubbed         int64          `json:"-"`            // records checked by the background scrub
	ScrubPasses      int64          `json:"-"`            // complete passes of the scrub
	ScrubCorrupt     int64          `json:"-"`            // corrupt records found by the scrub
}

// RoundsStatus is the coordinator's part of a Status.
type RoundsStatus struct {
	Shared   int64 `json:"shared"`
	Expired  int64 `json:"expired"`
	Retried  int64 `json:"retried"`
	Timeouts int64 `json:"timeouts"`
}

// PurgeBacklog are tombstones that wait for the same before they can be forgotten.
type PurgeBacklog struct {
	// Reason is "away": a node is; "silent": it is there and did not answer; "different": it may hold something older;
	// "moving": buckets are on their way; "lost": a replica was, and has no successor; or
	// "due": that is over, and the next sweep will see.
	Reason string `json:"why"`
	Node   string `json:"node,omitempty"` // whom they wait for, if it is one
	Items  int64  `json:"items"`
	Bytes  int64  `json:"bytes"` // of their keys and records
}
