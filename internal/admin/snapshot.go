package admin

import (
	"slices"
	"strings"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/certs"
	"unkai/internal/memcache"
	"unkai/internal/store"
)

// Snapshot is what a node can say of itself at one moment. Counters count from
// the start of the process.
type Snapshot struct {
	// State is why the node does not serve: that it starts or stops, with details, or
	// that nobody has vouched for its data directory yet. While it is not empty, only the fields up to Sync count.
	State string
	// Gateway says that it is one, and no node: then only what has to do with clients counts.
	Gateway bool
	Version string
	Uptime  time.Duration
	Node    unkai.NodeID
	// Listen is where clients connect, Peer where other nodes do, HTTP where
	// this server listens; empty: nowhere.
	Listen, Peer, HTTP string
	TLS                *certs.Status // how its certificate is; nil: it has none
	// StoreKind of store, and its sync policy.
	StoreKind, Sync string

	Clock api.ClockStatus
	// ForeignAddresses are the --join addresses that belong to another cluster.
	ForeignAddresses []string

	RejectReason       string // why new clients should go elsewhere although the node is a member; "": they need not
	Problem            string // what is wrong though it serves; "": nothing
	Zone               string // "": none
	Incarnation        unkai.Incarnation
	Epoch              unkai.Epoch
	Buckets            int
	N, R, W            int // in effect now
	Job                *api.Job
	AutoReplaceSeconds float64 // seconds of silence after which a node is replaced; 0: never
	Forecasts          []api.Forecast
	Store              store.Stats
	Clients            memcache.Stats
	MaxConns           int
	Rounds             RoundStats
	Operations         api.OperationStats
	Latencies          api.Latencies
	FaultTolerance     *api.FaultTolerance
	Namespaces         []api.Namespace    // with this node's part of their figures; nil: there are none
	Eventual           *api.EventualStats // nil: there are no always writable keys
	Links              []api.Link         // to the other members
	Manager            api.ManagerStatus
	Repair             RepairStats
	Throttle           ThrottleStats
	// UnreadableValues counts the values that a secondary index could not read.
	UnreadableValues int64
}

// node is the id as text, empty before it is known.
func (s *Snapshot) node() string {
	if s.Node == 0 {
		return ""
	}
	return s.Node.String()
}

// problem is what is wrong though the node serves; "": nothing.
func (s *Snapshot) problem() string {
	all := []string{s.Problem, s.Clock.Problem}
	if s.TLS != nil {
		all = append(all, s.TLS.Problem)
	}
	return strings.Join(slices.DeleteFunc(all, func(p string) bool { return p == "" }), "; ")
}

// RepairStats counts what comparing replicas has found and mended.
type RepairStats struct {
	Unreconciled     int64              // keys known not to be equal at all their replicas
	OldestAge        time.Duration      // since when a bucket was not found equal at all its replicas
	OldestBucket     *int               // which that is; nil: there is none
	Equal            int64              // comparisons of a bucket that found it equal everywhere
	Different        int64              // comparisons that began with a difference
	RecordsInstalled int64              // records that this node lacked and has taken over
	RecordsSent      int64              // records that others have taken over because of this node
	Rounds           int64              // keys that needed a round
	Failed           int64              // records that a store could not take over
	Bytes            int64              // of questions and answers
	CorruptKeys      int64              // keys whose records are damaged, as far as it was noticed
	Restored         int64              // damaged records that gave way to what other replicas hold
	Scrubbed         int64              // records read because nobody may have read them for long
	ScrubPasses      int64              // passes of that through the store
	ScrubCorrupt     int64              // records that it found damaged
	Purged           int64              // records of what is gone, forgotten
	PurgeBacklog     []api.PurgeBacklog // tombstones that could not be forgotten at the last look
}

// ThrottleStats is how fast the node brings records to others.
type ThrottleStats struct {
	Throughput   int64   // bytes a second, in the mean of the last second
	Limit        int64   // that may be, for the clients' sake; 0: any number
	LatencyRatio float64 // how many times as long as before it clients wait; 0: there are none
}

// RoundStats counts what the coordinator did beyond the usual.
type RoundStats struct {
	Shared   int64 // operations that another operation's round served
	Expired  int64 // items found expired and made tombstones
	Retried  int64 // rounds begun again under a newer epoch or ballot
	Timeouts int64 // operations that got no answer in time
}
