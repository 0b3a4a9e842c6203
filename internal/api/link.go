package api

import (
	"time"

	"unkai/internal/telemetry/stat"
)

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

// Report declares the link's statistics.
func (l *Link) Report(out *stat.Set) {
	add := func(value any, line, metric, help string) {
		out.Add(value).StatsIn("peers", l.Node+":"+line).Metric("peer_"+metric, help, "peer", l.Node)
	}
	add(l.Up, "up", "up",
		"1 if the peer node is reachable, else 0. In a large cluster, it can be 1 without a direct connection.")
	add(l.InFlight, "open", "open", "Requests to the peer node that await a response.")
	add(l.QueuedBytes, "waiting_bytes", "waiting_bytes", "Bytes queued for sending to the peer node.")
	add(l.Calls, "questions", "questions_total", "Requests sent to the peer node.")
	add(l.Rejected, "refused", "refused_total",
		"Requests not sent to the peer node because the queue was full or there was no connection.")
	add(l.Timeouts, "timeouts", "timeouts_total", "Requests to the peer node that timed out.")
	add(l.Lost, "lost", "lost_total", "Requests to the peer node that failed because the connection broke.")
	add(l.Connects, "connects", "connects_total", "Connections established to the peer node, including reconnections.")
	add(l.BytesIn, "bytes_received", "received_bytes_total",
		"Bytes received on this process's outgoing connections to the peer node.")
	add(l.BytesOut, "bytes_sent", "sent_bytes_total",
		"Bytes sent on this process's outgoing connections to the peer node.")
	out.Add(int64(l.RoundTrip*1e6)).StatsIn("peers", l.Node+":round_trip_us")
	out.Add(l.RoundTrip).Metric("peer_round_trip_seconds",
		"Network round-trip time in seconds to the peer node: the shortest of the last eight measurements.", "peer", l.Node)
}

// ZoneTraffic counts the peer-protocol bytes that a process has exchanged with the nodes of a zone.
type ZoneTraffic struct {
	Zone     string `json:"zone"`
	BytesIn  int64  `json:"bytes_in"`
	BytesOut int64  `json:"bytes_out"`
}

// Seconds converts d to seconds, truncated to microseconds.
func Seconds(d time.Duration) float64 { return float64(d.Microseconds()) / 1e6 }
