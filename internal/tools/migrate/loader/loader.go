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

	"unkai"
	"unkai/internal/clients/netclient"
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

// Config configures a Loader.
type Config struct {
	Client    netclient.Config // TLS and credentials
	Endpoints []string         // each can store every key; the next is tried when one fails
	// Overwrite replaces existing keys.
	Overwrite   bool
	Connections int
	// OnDeleted, if set, makes the Loader skip the keys that were deleted since a loss of data. It is called
	// concurrently for them, and Counts omits them. 'unkai restore --merge' sets it.
	OnDeleted func(key []byte)
	// RetryTimeout is how long the Loader retries without any success.
	RetryTimeout time.Duration
}

// Counts are the outcomes of the records that were added to a Loader.
type Counts struct {
	Stored   int64 `json:"stored"`
	Existing int64 `json:"kept"`    // the key existed and was left unchanged
	Expired  int64 `json:"expired"` // before they could be stored
	Rejected int64 `json:"refused"`
	Bytes    int64 `json:"bytes"` // of the stored keys and values

	// These are included in Stored.
	WithoutSiblings int64 `json:"several"`  // stored without their siblings
	WithoutTerms    int64 `json:"no_terms"` // stored without their index terms
	ExpiryExtended  int64 `json:"extended"` // expire in February 2106 instead of between 2100 and then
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
	cfg       Config
	ctx       context.Context // Ends when the Loader fails; its cause is the error
	fail      context.CancelCauseFunc
	clock     ServerClock
	seed      maphash.Seed
	workers   []*worker // a key's hash selects its worker
	batchPool sync.Pool
	running   sync.WaitGroup

	stored, existing, expired, bytes, withoutSiblings, withoutTerms, expiryExtended atomic.Int64

	lastSuccess atomic.Int64 // A duration since started
	started     time.Time
	support     serverSupport // Probed for the first record that needs more than one plain value

	lacksCollections bool // The cluster cannot store Redis lists, sets and sorted sets
	lacksStale       bool // The server cannot store a value as stale

	mu             sync.Mutex // Guards the following fields
	rejected       int64
	examples       []Rejection
	fullNamespaces map[string]int
}

// New starts a Loader. It fails if no endpoint responds.
func New(ctx context.Context, cfg Config) (*Loader, error) {
	l := &Loader{cfg: cfg, seed: maphash.MakeSeed(), started: time.Now(), fullNamespaces: map[string]int{}}
	l.batchPool.New = func() any { return &batch{keys: map[uint64]struct{}{}} }
	for i := range cfg.Connections {
		l.workers = append(l.workers, &worker{l: l, endpointIndex: i, queue: make(chan *batch, 1)})
	}
	if err := l.readClusterStats(ctx); err != nil {
		return nil, err
	}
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
		conn, err := netclient.Connect(ctx, &l.cfg.Client, endpoint)
		if err == nil {
			stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
			var stats map[string]string
			stats, err = readPlainStats(conn, bufio.NewReader(conn))
			l.clock = parseClock(stats)
			l.lacksCollections = lacksCollections(stats)
			l.lacksStale = lacksStale(stats)
			stop()
			_ = conn.Close() // Nothing was written that could be lost
		}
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

// Clock returns the clock of the cluster.
func (l *Loader) Clock() ServerClock { return l.clock }

// Add queues a record, and blocks while the queue is full. It returns an error only if the Loader has failed.
// A rejected record is not an error; see Counts and Rejections.
func (l *Loader) Add(r *records.Record) error {
	switch n := len(r.Key); {
	case n == 0 || n > unkai.MaxKeyLen:
		l.recordRejection(r.Key, fmt.Sprintf("the key has %d bytes, but must have 1 to %d", n, unkai.MaxKeyLen))
		return l.err()
	case l.lacksCollections && rediskey.IsCollection(r.Flags):
		l.recordRejection(r.Key, "lists, sets and sorted sets need release 0.5.0 and 'unkai upgrade finish'")
		return l.err()
	case l.lacksStale && hasStaleValue(r):
		l.recordRejection(r.Key, "an invalidated value needs release 0.9.0 and 'unkai upgrade finish'")
		return l.err()
	case len(r.Value) > unkai.MaxValueLen:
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
	w.pending.addRecord(r, l.cfg.Overwrite, l.supportFor(r))
	if len(w.pending.items) < maxBatchItems && len(w.pending.bytes) < maxBatchBytes {
		return l.err()
	}
	return l.flushBatch(w)
}

func (l *Loader) flushBatch(w *worker) error {
	if b := w.pending; b != nil {
		w.pending = nil
		select {
		case w.queue <- b:
		case <-l.ctx.Done():
		}
	}
	return l.err()
}

// Close waits until every record has an outcome, or the Loader has failed.
func (l *Loader) Close() error {
	for _, w := range l.workers {
		_ = l.flushBatch(w) // l.err returns the error again below
		close(w.queue)
	}
	l.running.Wait()
	err := l.err()
	l.fail(nil)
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
	return Counts{
		Stored:          l.stored.Load(),
		Existing:        l.existing.Load(),
		Expired:         l.expired.Load(),
		Rejected:        l.rejected,
		Bytes:           l.bytes.Load(),
		WithoutSiblings: l.withoutSiblings.Load(),
		WithoutTerms:    l.withoutTerms.Load(),
		ExpiryExtended:  l.expiryExtended.Load(),
	}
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

func (l *Loader) recordFullNamespace(message string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rejected++
	if l.fullNamespaces[message] > 0 || len(l.fullNamespaces) < maxFullNamespaces {
		l.fullNamespaces[message]++
	}
}

func (l *Loader) recordRejection(key []byte, reason string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rejected++
	if len(l.examples) < maxExamples {
		l.examples = append(l.examples, Rejection{append([]byte(nil), key...), reason})
	}
}
