package gatewaylink

import (
	"encoding/json"
	"time"

	"unkai/internal/api"
	"unkai/internal/cluster/clock"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// request is a message from a gateway's Watcher, or from a Flusher, to a node's Server. It is a long poll for
// changes to the topology or addresses, unless FlushAt, FlushPrefix, CheckFlush, Event, List or Report is set.
// The node holds a long poll until it has something to report.
type request struct {
	KnownVersion json.RawMessage `json:"known,omitempty"` // see manager.EncodeVersion
	// AddrsDigest is the digest of the addresses that the gateway knows, or 0 if it knows none.
	AddrsDigest uint64 `json:"places,omitempty"`
	// FlushAt, if set, requests a flush_all at that time, in Unix milliseconds; 0 means now.
	FlushAt *int64 `json:"flush,omitempty"`
	// FlushPrefix, if set, requests a flush of one prefix.
	FlushPrefix *prefixFlush `json:"flush_prefix,omitempty"`
	// CheckFlush asks whether the node allows flush_all.
	CheckFlush bool `json:"check_flush,omitempty"`
	// Event, if set, is an audit event that the gateway has logged.
	Event *api.Event `json:"event,omitempty"`
	// List, if set, requests a page of keys or, with Count, the number of keys.
	List  *kv.List `json:"list,omitempty"`
	Count bool     `json:"count,omitempty"`
	// Survey and Delete, sent with List.AllReplicas, call the methods of bulkdelete.Replicas.
	// Both serve a prefix delete: Survey requests the state of all nodes, and Delete removes keys on all replicas.
	Survey bool     `json:"survey,omitempty"`
	Delete [][]byte `json:"delete,omitempty"`
	// NoWait requests an immediate reply instead of a long poll. A gateway sets it until it has the cluster time, and
	// with an Event.
	NoWait bool `json:"no_wait,omitempty"`
	// Stats, sent with Count, requests the cluster's statistics.
	Stats bool `json:"stats,omitempty"`
	// Report, if set, delivers the gateway's counters.
	Report *api.GatewayMessage `json:"report,omitempty"`
}

type prefixFlush struct {
	topology.FlushScope
	At int64 `json:"at,omitempty"`
}

// response is the reply to a long poll or flush. It holds no changes if the poll timed out.
type response struct {
	Update json.RawMessage `json:"since,omitempty"` // see manager.ApplyUpdate
	// Addrs maps node IDs to the addresses of all members. AddrsDigest is its digest.
	Addrs       map[string]string `json:"places,omitempty"`
	AddrsDigest uint64            `json:"sum,omitempty"`
	// InDoubtReason is set if the outcome of a flush is unknown.
	InDoubtReason string `json:"doubt,omitempty"`
	// FlushAllowed answers request.CheckFlush.
	FlushAllowed bool `json:"flush_allowed,omitempty"`
	// EventStored acknowledges request.Event.
	EventStored bool `json:"event_stored,omitempty"`
	// Reply responds to request.Report.
	Reply api.GatewayReply `json:"reply,omitzero"`
	// StoppingBootID is set if this process of the node is stopping and must get no more requests.
	StoppingBootID uint64 `json:"leaves,omitempty"`
	// Clock is the node's time. WaitedMillis is how long the request
	// waited at the node.
	Clock        *clock.Reading `json:"clock,omitempty"`
	WaitedMillis int64          `json:"held,omitempty"`
}

const (
	// A node holds a long poll for up to maxPollWait. The gateway gives up after pollTimeout.
	// The margin keeps a poll that the node has held to the end from counting as a failure.
	maxPollWait = 30 * time.Second
	pollTimeout = maxPollWait + 10*time.Second
)
