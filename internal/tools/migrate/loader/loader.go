package loader

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/connect/netclient"
	"unkai/internal/core/kv"
	"unkai/internal/core/rediskey"
	"unkai/internal/tools/migrate/records"
)

const (
	// A batch is sent when it reaches either limit.
	maxBatchItems = 128
	maxBatchBytes = 256 << 10
	// These limit the memory for the results of Rejections and FullNamespaces. Further rejections appear only in
	// Counts.
	maxExamples       = 10
	maxFullNamespaces = 1000
)

// Config configures a Loader. Its fields select the mode together. An import sets IsImport, and DryRun for its check
// before a repeat. An import with --follow sets IsImport and never Overwrite. A restore sets Compares, unless it keeps
// existing keys or fills only some buckets. 'unkai restore --merge' sets only OnDeleted, because each record names the
// value that it may replace.
type Config struct {
	Client    netclient.Config // TLS and credentials
	Endpoints []string         // each can store every key; the next is tried when one fails
	// Overwrite replaces existing keys.
	Overwrite   bool
	Connections int
	// Compares reads each key that already exists, to count it as equal or different.
	Compares bool
	// IsImport implies Compares, and rejects the records that no client could change. A restore leaves it unset,
	// because it must store whatever the backup has.
	IsImport bool
	// DryRun only compares the records with the keys. It needs IsImport.
	DryRun bool
	// OnOutcome, if set, receives the outcome of each record. The calls come from several goroutines, one at a time.
	// It may keep the Outcome, and must not call the Loader.
	OnOutcome func(Outcome)
	// OnDeleted, if set, makes the Loader skip the keys that were deleted since a loss of data. It is called
	// concurrently for them, and Counts omits them. 'unkai restore --merge' sets it.
	OnDeleted func(key []byte)
	// RetryTimeout is how long the Loader retries without any success.
	RetryTimeout time.Duration
}

// Counts are the outcomes of the records that were added to a Loader.
type Counts struct {
	Stored   int64 `json:"stored"`
	Existing int64 `json:"kept"`    // the key was left as it was: the outcomes Equal, Different and Absent
	Expired  int64 `json:"expired"` // before they could be stored
	Rejected int64 `json:"refused"`
	Bytes    int64 `json:"bytes"` // of the stored keys and values

	// Different is included in Existing. It counts the keys that are not what the record has or expects.
	Different int64 `json:"different"`
	Removed   int64 `json:"removed"`           // Deleted, because the source no longer has them
	Evicted   int64 `json:"evicted,omitempty"` // By a memcached that received the records

	// These are included in Stored.
	WithoutExpiry   int64 `json:"no_expiry,omitempty"` // never expire, because memcached has no dates after 2038
	ExpiryShortened int64 `json:"shortened,omitempty"` // by the maximum TTL of a namespace
	WithoutSiblings int64 `json:"several"`             // stored without their siblings
	WithoutTerms    int64 `json:"no_terms"`            // stored without their index terms
	ExpiryExtended  int64 `json:"extended"`            // always 0; keeps a released JSON key
}

// Total returns the number of records that have an outcome.
func (c *Counts) Total() int64 { return c.Stored + c.Existing + c.Expired + c.Rejected }

// Rejection is the reason why a record was permanently rejected.
type Rejection struct {
	Key    []byte
	Reason string
}

// Loader stores records. Records with the same key are stored in the order in which they were added.
// A Loader is used by one goroutine.
//
// A worker (worker.go) pipelines batches over one memcached connection and retries them.
type Loader struct {
	cfg        Config
	ctx        context.Context // Ends when the Loader fails; its cause is the error
	fail       context.CancelCauseFunc
	clock      ServerClock
	seed       maphash.Seed
	workers    []*worker         // a key's hash selects its worker
	batchPool  sync.Pool         // With worker.sent, it saves a fifth of the CPU time of importing short values
	lister     *netclient.Client // For ListPage and IsEmpty; it connects on first use
	running    sync.WaitGroup
	unfinished sync.WaitGroup // The batches that workers have received

	stall       atomic.Pointer[error] // See Stall
	lastSuccess atomic.Int64          // A duration since started
	started     time.Time

	isUnkai    bool // Otherwise the server is memcached
	lacksStale bool // The server cannot store a value as stale
	namespaces namespaceTable
	memcached  string // The endpoint, if the server is a memcached
	evictions  int64  // Of that memcached, before the first record

	mu             sync.Mutex // Guards the following fields
	counts         Counts
	conflicts      []string // Some of the keys that Counts.Different counts
	examples       []Rejection
	fullNamespaces map[string]int
}

// New starts a Loader. It fails if no endpoint responds.
func New(ctx context.Context, cfg Config) (*Loader, error) {
	cfg.Compares = cfg.Compares || cfg.IsImport
	l := &Loader{cfg: cfg, seed: maphash.MakeSeed(), started: time.Now(), fullNamespaces: map[string]int{}}
	l.batchPool.New = func() any { return &batch{keys: map[uint64]struct{}{}} }
	for i := range cfg.Connections {
		l.workers = append(l.workers, &worker{l: l, endpointIndex: i, queue: make(chan *batch, 1)})
	}
	if err := l.readClusterStats(ctx); err != nil {
		return nil, err
	}
	listing := cfg.Client
	listing.Addrs, listing.DisableRouting, listing.Conns = cfg.Endpoints, true, cfg.Connections
	l.lister = netclient.New(listing)
	l.ctx, l.fail = context.WithCancelCause(ctx)
	for _, w := range l.workers {
		l.running.Go(w.run)
	}
	return l, nil
}

// readClusterStats reads the clock and the feature level from the first endpoint that responds.
func (l *Loader) readClusterStats(ctx context.Context) error {
	var errs []error
	for _, endpoint := range l.cfg.Endpoints {
		err := l.readEndpointStats(ctx, endpoint)
		if err == nil {
			return nil
		}
		if errors.Is(err, netclient.ErrLoginRequired) {
			err = errUnauthenticated
		}
		errs = append(errs, fmt.Errorf("connect to %s: %w", endpoint, err))
	}
	return errors.Join(errs...)
}

func (l *Loader) readEndpointStats(ctx context.Context, endpoint string) error {
	conn, err := netclient.Connect(ctx, &l.cfg.Client, endpoint)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	r := bufio.NewReader(conn)
	stats, err := readPlainStats(conn, r)
	l.clock = parseClock(stats)
	l.lacksStale = lacksStale(stats)
	_, l.isUnkai = stats["unkai_version"]
	if stats["libevent"] != "" && !l.isUnkai { // memcached reports the version of its event library
		l.memcached, l.evictions = endpoint, parseStat(stats, "evictions")
	}
	if !l.isUnkai {
		return err
	}
	stats, err = netclient.ReadStats(conn, r, "stats namespaces")
	l.namespaces = parseNamespaces(stats)
	return err
}

// Stall returns why the Loader is retrying, or nil if its latest request has succeeded. It is safe for concurrent use.
func (l *Loader) Stall() error {
	if err := l.stall.Load(); err != nil {
		return *err
	}
	return nil
}

// isMerge reports whether the records are those of 'unkai restore --merge'.
func (l *Loader) isMerge() bool { return l.cfg.OnDeleted != nil }

// Clock returns the clock of the cluster.
func (l *Loader) Clock() ServerClock { return l.clock }

// Add queues a record, and blocks while the queue is full. It returns an error only if the Loader has failed.
// A rejected record is not an error; see Counts and Rejections.
func (l *Loader) Add(r *records.Record) error {
	switch n := len(r.Key); {
	case n == 0 || n > kv.MaxKeyLen:
		l.recordRejection(r.Key, fmt.Sprintf("the key has %d bytes, but must have 1 to %d", n, kv.MaxKeyLen))
		return l.err()
	case l.cfg.IsImport && !rediskey.IsString(r.Flags) && l.Namespace(r.Key).IsAlwaysWritable:
		l.recordRejection(r.Key, "clients could not change this "+rediskey.TypeName(r.Flags)+
			", because its namespace is always writable: give it a strong one with 'unkai namespace set'")
		return l.err()
	case l.lacksStale && hasStaleValue(r):
		l.recordRejection(r.Key, "an invalidated value needs release 0.9.0 and 'unkai upgrade finish'")
		return l.err()
	case len(r.Value) > kv.MaxValueLen:
		l.recordRejection(r.Key, "the value is too large")
		return l.err()
	}
	hash := maphash.Bytes(l.seed, r.Key)
	w := l.workers[hash%uint64(len(l.workers))]
	if w.pending != nil {
		// A retry can reorder the records of a batch, so a batch has each key only once.
		if _, repeated := w.pending.keys[hash]; repeated {
			if err := l.flushBatch(w); err != nil {
				return err
			}
		}
	}
	if w.pending == nil {
		w.pending = l.batchPool.Get().(*batch)
	}
	w.pending.keys[hash] = struct{}{}
	req := w.pending.addRecord(r, l.cfg.Overwrite, l.needsAllValues(r))
	req.isComparing = l.cfg.DryRun
	if l.memcached != "" && req.op.Expiry > lastMemcachedExpiry {
		req.op.Expiry, req.expiryDropped = 0, true
	}
	if len(w.pending.items) < maxBatchItems && len(w.pending.bytes) < maxBatchBytes {
		return l.err()
	}
	return l.flushBatch(w)
}

func (l *Loader) flushBatch(w *worker) error {
	if b := w.pending; b != nil {
		w.pending = nil
		l.unfinished.Add(1)
		select {
		case w.queue <- b:
		case <-l.ctx.Done():
			l.unfinished.Done()
		}
	}
	return l.err()
}

// Flush waits until every record so far has an outcome, or the Loader has failed.
func (l *Loader) Flush() error {
	for _, w := range l.workers {
		_ = l.flushBatch(w) // l.err returns the error again below
	}
	l.unfinished.Wait()
	return l.err()
}

// Close is Flush, and then ends the workers.
func (l *Loader) Close() error {
	err := l.Flush()
	for _, w := range l.workers {
		close(w.queue)
	}
	l.running.Wait()
	_ = l.lister.Close() // It only reads
	if err == nil && l.memcached != "" && !l.cfg.DryRun {
		err = l.countEvictions()
	}
	l.fail(nil)
	return err
}

// countEvictions finds out whether a memcached has made space for the records by dropping keys.
func (l *Loader) countEvictions() error {
	stats, _, err := RequestStats(l.ctx, &l.cfg.Client, l.memcached, "stats")
	l.mu.Lock()
	defer l.mu.Unlock()
	l.counts.Evicted = max(0, parseStat(stats, "evictions")-l.evictions)
	return err
}

func (l *Loader) err() error {
	if l.ctx.Err() == nil {
		return nil
	}
	return context.Cause(l.ctx)
}

// Counts returns the outcomes so far. It is safe for concurrent use.
func (l *Loader) Counts() Counts {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.counts
}

// Rejections returns the first few rejected records.
func (l *Loader) Rejections() []Rejection {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.examples
}

// FullNamespaces counts the records that exceeded a namespace's size limit, by the server's message.
func (l *Loader) FullNamespaces() map[string]int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.fullNamespaces)
}

func (l *Loader) recordFullNamespace(key []byte, message string) {
	l.report(Outcome{Key: key, Kind: Rejected, Reason: message})
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.fullNamespaces[message] > 0 || len(l.fullNamespaces) < maxFullNamespaces {
		l.fullNamespaces[message]++
	}
}

func (l *Loader) recordRejection(key []byte, reason string) {
	l.report(Outcome{Key: key, Kind: Rejected, Reason: reason})
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.examples) < maxExamples {
		l.examples = append(l.examples, Rejection{append([]byte(nil), key...), reason})
	}
}
