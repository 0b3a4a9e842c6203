package frontend

import (
	"context"
	"log/slog"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/account"
	"unkai/internal/core/kv"
	"unkai/internal/core/routes"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/hold"
	"unkai/internal/query/bulkdelete"
	"unkai/internal/security/auth"
	"unkai/internal/telemetry/stat"
)

// The defaults of --max-connections and --request-timeout.
const (
	DefaultMaxConns       = 1024
	DefaultRequestTimeout = 2 * time.Second
)

// Handler executes operations.
type Handler interface {
	// Do appends the results of b.Ops[len(b.Results):] to b.Results, in order. It may stop early
	// to let the caller free the values, but completes at least one operation.
	Do(b *kv.Batch)
}

// Lister lists keys.
type Lister interface {
	ListPage(ctx context.Context, q *kv.List) (kv.Page, error)
	EstimateCount(ctx context.Context, prefixes [][]byte) (kv.Count, error)
}

// Config configures a Server. A function or pointer is required unless its comment says otherwise.
type Config struct {
	Handler Handler
	// Holds orders the writes that a protocol runs in several batches. It may be nil.
	Holds *hold.Client
	// IsDistant, if set, reports whether a batch of reads that starts with key waits for another data
	// center. Such a batch may have up to 1,024 operations instead of 128.
	IsDistant func(key []byte) bool
	// Flush runs a client's flush. It returns when the flush is done or durably scheduled. After any error other
	// than NotAppliedError, bulkdelete.ErrNotStarted and gatewaylink.ErrNotSent, the outcome is in doubt.
	Flush func(context.Context, bulkdelete.FlushRequest) error
	// CheckFlush is set only at a gateway, which also obeys the DisableFlushAll of the nodes. It returns
	// gatewaylink.ErrFlushDisabled if a node has that setting.
	CheckFlush func(context.Context) error
	// FlushPrefix, if not nil, is the prefix to which flushes are restricted, as clients see it.
	// It omits the key prefix that a gateway adds.
	FlushPrefix []byte
	// DisableFlushAll rejects a flush of keys outside caches, unless FlushPrefix is set.
	DisableFlushAll bool
	// Audit is called once for each flush_all and key listing, whatever its outcome.
	Audit func(api.Event)
	// Stats returns the node's lines for a section of the stats command, or false if the section
	// does not exist.
	Stats func(section string) ([]Stat, bool)
	// Now returns the time that expiration is checked against, in Unix milliseconds.
	Now func() int64
	// TTLLead returns how many milliseconds after Now a TTL starts to count.
	TTLLead func() int64
	Log     *slog.Logger
	// Guard authenticates clients. If it is nil, every client may do everything.
	Guard *auth.Authenticator
	// OnFailure, if set, is called for each failed operation.
	OnFailure func(*kv.Op, *kv.Result)
	// OnDelay, if set, receives the first operation of each batch that may belong in the slow log.
	OnDelay func(op *kv.Op, res *kv.Result, took time.Duration)
	// NodeAddress, if set, returns the peer address of a node for error messages, or "".
	NodeAddress func(kv.NodeID) string
	// Lister lists keys.
	Lister Lister
	// Routes returns the routing table, and ClusterID the cluster's ID. Both are nil at a gateway.
	Routes    func() *routes.Table
	ClusterID func() uint64
	// Namespaces returns the cluster's namespaces. Their prefixes include NamespacePrefix, a gateway's
	// --prefix.
	Namespaces      func() *topology.NamespaceTable
	NamespacePrefix string
	// Version is the Unkai release, which stats reports.
	Version string
	// MaxConns limits the number of connections. MaxValueLen limits values, in bytes.
	// 0 does not disable either limit.
	MaxConns, MaxValueLen int
	// MaxKeyLen limits keys, in bytes. 0 means kv.MaxKeyLen.
	MaxKeyLen int
	// IdleTimeout closes connections that send nothing for this long. 0 disables it.
	IdleTimeout time.Duration
	// Memory is charged with the requests and replies that exceed the connections' small buffers.
	Memory *account.Account
	// MaxBufferWait is how long a request waits for that memory. With 0 it is rejected at once.
	MaxBufferWait time.Duration
	// LingerTime is how long a closing connection discards input, so that its client can read the replies
	// that its host has received. 0 means defaultLingerTime.
	LingerTime time.Duration
}

// Stat is one line of the reply to the stats command.
type Stat = stat.Line

// NotAppliedError wraps the error of an action that certainly had no effect.
type NotAppliedError struct{ Err error }

func (e NotAppliedError) Error() string { return e.Err.Error() }

// Unwrap returns the underlying error.
func (e NotAppliedError) Unwrap() error { return e.Err }

// Config returns the server's configuration, with defaults applied.
func (s *Server) Config() Config { return s.cfg }

// Limits returns the maximum key and value lengths.
func (s *Server) Limits() (key, value int) { return s.cfg.MaxKeyLen, s.cfg.MaxValueLen }

// Lister returns the key lister.
func (s *Server) Lister() Lister { return s.cfg.Lister }

// Now returns the time that expiration is checked against, in Unix milliseconds.
func (s *Server) Now() int64 { return s.cfg.Now() }

// TTLBase returns the time from which a TTL counts. Only Now decides whether a time has passed.
func (s *Server) TTLBase() int64 { return s.cfg.Now() + s.cfg.TTLLead() }

// IsEvictable reports whether key, as a client sees it, belongs to a cache namespace. Only such a key loses its old
// value when a set is rejected for its size (command.RemoveOldValue).
func (s *Server) IsEvictable(key []byte) bool {
	return s.cfg.Namespaces().IsEvictable(append([]byte(s.cfg.NamespacePrefix), key...))
}
