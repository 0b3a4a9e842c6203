package api

import (
	"bytes"
	"encoding/json"

	"unkai/internal/telemetry/stat"
)

// The components declare the statistics in these sections of a [Status], each with its JSON path and its description
// (package stat). A section has fields only for the values that Go code reads, and keeps the rest in Other.

// OtherStats holds the keys of a section that have no field.
type OtherStats map[string]json.RawMessage

// SetStats sets Stats, and the sections that follow from it. It panics if a declaration does not fit its section.
func (s *Status) SetStats(all stat.Set) {
	s.Stats = all
	text, err := json.Marshal(all.Object())
	if err == nil {
		decoder := json.NewDecoder(bytes.NewReader(text))
		decoder.DisallowUnknownFields()
		err = decoder.Decode(s)
	}
	if err != nil {
		panic(err)
	}
}

// StoreStatus describes the store. Sizes are in bytes.
type StoreStatus struct {
	Kind       string     `json:"kind"`
	Sync       string     `json:"sync"`
	Items      int64      `json:"items"`
	Tombstones int64      `json:"tombstones"`
	Bytes      int64      `json:"bytes"` // Of keys and values
	Used       int64      `json:"used"`  // Of disk or memory
	Limit      int64      `json:"limit"` // 0 means none
	Full       bool       `json:"full"`
	Corrupt    int64      `json:"damaged"`
	Other      OtherStats `json:",embed"`
}

// ClientsStatus describes the memcached and Redis ports.
type ClientsStatus struct {
	Connections    int64 `json:"connections"`
	MaxConnections int   `json:"max_connections"`
	Rejected       int64 `json:"rejected"`
	Failures       int64 `json:"failures"`
	// Evicted counts the connections that were closed to protect other clients, by cause.
	Evicted map[string]int64 `json:"evicted,omitempty"`
	// RedisRefusals lists the refused Redis commands, the most recent first.
	RedisRefusals []Refusal `json:"redis_refusals,omitempty"`
	// Counts is keyed by memcached stat names such as get_hits.
	Counts map[string]int64 `json:"counts"`
	Other  OtherStats       `json:",embed"`
}

// OperationStats counts operations in flight and operations that left the common path. A gateway reports zeros for
// the work of nodes.
type OperationStats struct {
	Waiting         int64      `json:"waiting,omitempty"` // Batches that await admission
	Forwarded       int64      `json:"sent"`              // Sent to another node
	Prepared        int64      `json:"prepared"`          // Rounds that needed a prepare phase
	Hedged          int64      `json:"hedged"`            // Reads sent to more replicas than required
	KeysTransferred int64      `json:"moved"`             // Keys transferred to other replicas
	Other           OtherStats `json:",embed"`
}

// RoundsStatus describes the coordinator of strong keys.
type RoundsStatus struct {
	// BallotsUsed is the fraction of the ballot counters that the node has used, from 0 to 1.
	BallotsUsed float64    `json:"ballots_used"`
	Other       OtherStats `json:",embed"`
}

// EventualStats describes a node's work on always-writable keys.
type EventualStats struct {
	Hints           int64      `json:"hints"` // Hints stored for unreachable replicas
	HintBytes       int64      `json:"hint_bytes"`
	UnderReplicated int64      `json:"short"` // Writes that reached fewer than W nodes
	Other           OtherStats `json:",embed"`
}

// ManagerStatus describes a node's work as a manager.
type ManagerStatus struct {
	IsLeader    bool       `json:"lead"`       // The leader advances jobs
	LeaderSince int64      `json:"lead_since"` // Unix milliseconds; 0 if not the leader
	Other       OtherStats `json:",embed"`
}

// RepairStatus describes anti-entropy repair of the buckets that this node compares and the records that it stores.
type RepairStatus struct {
	// OldestBucket is the bucket least recently found identical on all replicas, or nil if there is
	// none. OldestSeconds is how long ago that was.
	OldestSeconds    float64        `json:"oldest_seconds"`
	OldestBucket     *int           `json:"oldest_bucket"`
	Unreconciled     int64          `json:"unreconciled"` // keys that differed at the last comparison
	Equal            int64          `json:"equal"`        // comparisons that found a bucket equal
	RecordsInstalled int64          `json:"adopted"`      // records copied to this node
	RecordsSent      int64          `json:"brought"`      // records that this node had copied to others
	Rounds           int64          `json:"settled"`      // keys that needed a round
	CorruptKeys      int64          `json:"damaged"`      // keys that are corrupt and not yet restored
	Restored         int64          `json:"healed"`       // corrupt records restored from replicas
	PurgeBacklog     []PurgeBacklog `json:"waits"`        // tombstones that cannot be purged yet
	Other            OtherStats     `json:",embed"`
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
