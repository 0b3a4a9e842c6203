package api

import "time"

// Link describes a node's outgoing connections to one peer. Counters start with the process.
type Link struct {
	Node string `json:"node"`
	Up   bool   `json:"up"`
	// RoundTrip is the shortest of the last eight measured round trips. It is 0 if the peer is down
	// or was never connected.
	RoundTrip   float64 `json:"round_trip_seconds"`
	InFlight    int     `json:"open"`     // Requests awaiting a response
	QueuedBytes int     `json:"waiting"`  // Bytes waiting to be written
	Calls       int64   `json:"calls"`    // Requests sent
	Rejected    int64   `json:"refused"`  // Requests that could not be sent
	Timeouts    int64   `json:"timeouts"` // Requests that timed out
	Lost        int64   `json:"lost"`     // Requests whose connection broke
	Connects    int64   `json:"connects"` // Connections established
	BytesIn     int64   `json:"bytes_in"`
	BytesOut    int64   `json:"bytes_out"`
}

// ZoneTraffic counts the peer-protocol bytes that a process has exchanged with the nodes of a zone.
type ZoneTraffic struct {
	Zone     string `json:"zone"`
	BytesIn  int64  `json:"bytes_in"`
	BytesOut int64  `json:"bytes_out"`
}

// ManagerStatus describes a node's work as a manager.
type ManagerStatus struct {
	IsManager         bool  `json:"manager"`
	IsLeader          bool  `json:"lead"`       // The leader advances jobs
	LeaderSince       int64 `json:"lead_since"` // Unix milliseconds; 0 if not the leader
	Rounds            int64 `json:"rounds"`     // Paxos rounds started
	TopologyChanges   int64 `json:"learned"`    // Topologies adopted
	TopologyChangedAt int64 `json:"since"`      // When the current topology was adopted, in Unix milliseconds
}

// OperationStats counts operations in flight and operations that left the common path. SiblingReads is an input of
// the cluster statistics (node/status/cluster_stats.go).
type OperationStats struct {
	Running          int64 `json:"running"`
	Waiting          int64 `json:"waiting,omitempty"` // Batches that await admission
	Rejected         int64 `json:"refused"`           // Too many were in flight
	Forwarded        int64 `json:"sent"`              // Sent to another node
	Rerouted         int64 `json:"rerouted"`          // Retried on another coordinator
	Prepared         int64 `json:"prepared"`          // Rounds that needed a prepare phase
	Hedged           int64 `json:"hedged"`            // Reads sent to more replicas than required
	KeysTransferred  int64 `json:"moved"`             // Keys transferred to other replicas
	BytesTransferred int64 `json:"-"`                 // Size of the keys and values transferred
	SiblingReads     int64 `json:"-"`                 // Reads that found siblings
}

// seconds converts d to seconds, truncated to microseconds.
func seconds(d time.Duration) float64 { return float64(d.Microseconds()) / 1e6 }

// NewLink returns a Link whose counters are zero.
func NewLink(node string, up bool, roundTrip time.Duration) Link {
	return Link{Node: node, Up: up, RoundTrip: seconds(roundTrip)}
}
