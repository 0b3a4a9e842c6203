package loader

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/connect/netclient"
	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
)

// worker stores batches in order over one connection. Loader.Add assigns each key to one worker. A worker
// retries each record until the server has stored or rejected it, and counts that outcome in the Loader.
type worker struct {
	l             *Loader
	queue         chan *batch
	pending       *batch // used only by the goroutine that calls Add
	endpointIndex int    // Grows with each connection error; selects the endpoint, modulo their number
	endpoint      string
	client        *netclient.Client // pinned to endpoint; nil after a connection error
	sent          kv.Batch          // reused by sendBatch
}

const (
	// The backoff starts low, so that a transient error costs little throughput. Its maximum lets a worker
	// resume within a second after an outage.
	minBackoff = 20 * time.Millisecond
	maxBackoff = time.Second
	// batchTimeout limits one attempt to store a batch, so that a stalled server leads to a retry. Each MiB adds a
	// second.
	batchTimeout = 30 * time.Second
	// maxBatchTimeout is the client's own timeout. It exceeds the timeout of the largest batch.
	maxBatchTimeout = batchTimeout + 2*(kv.MaxValueLen>>20)*time.Second
)

func (w *worker) run() {
	defer w.disconnect()
	for b := range w.queue {
		if w.l.ctx.Err() == nil {
			if err := w.storeBatch(b); err != nil {
				w.l.fail(err)
			}
		}
		b.reset()
		w.l.batchPool.Put(b)
		w.l.unfinished.Done()
	}
}

func (w *worker) disconnect() {
	if w.client != nil {
		_ = w.client.Close() // No request is in flight
		w.client = nil
	}
}

// storeBatch retries until every record has an outcome, or no worker has succeeded for
// RetryTimeout.
func (w *worker) storeBatch(b *batch) error {
	start := time.Since(w.l.started) // time spent waiting for input does not count
	firstEndpoint := w.endpointIndex % len(w.l.cfg.Endpoints)
	backoff := wait.Backoff{Min: minBackoff, Max: maxBackoff}
	for {
		b.dropExpired(w.l)
		if len(b.items) == 0 {
			return nil
		}
		before := len(b.items)
		err := w.sendBatch(b)
		// After a connection error, try each endpoint before backing off or giving up.
		hasNextEndpoint := w.client == nil && w.endpointIndex%len(w.l.cfg.Endpoints) != firstEndpoint
		switch _, isFatal := errors.AsType[fatalError](err); {
		case isFatal:
			return err
		case w.l.ctx.Err() != nil:
			return nil // Loader.err reports the cancellation
		case len(b.items) < before || err == nil:
			w.l.stall.Store(nil)
			w.l.lastSuccess.Store(int64(time.Since(w.l.started)))
			backoff.Reset()
		case !hasNextEndpoint && w.l.timeWithoutSuccess(start) > w.l.cfg.RetryTimeout:
			return fmt.Errorf("nothing could be stored for %v: %w", w.l.cfg.RetryTimeout, err)
		}
		if err == nil || hasNextEndpoint {
			continue
		}
		if len(b.items) == before {
			w.l.stall.Store(&err)
		}
		if wait.Sleep(w.l.ctx, backoff.Next()) != nil {
			return nil // Loader.err reports the cancellation
		}
	}
}

// timeWithoutSuccess returns how long no worker has received a final response for a record, even a rejection.
// It counts from start at the earliest, which is a duration since the Loader started.
func (l *Loader) timeWithoutSuccess(start time.Duration) time.Duration {
	return time.Since(l.started) - max(start, time.Duration(l.lastSuccess.Load()))
}

// outOfMemory precedes the reason why a write lacks space.
const outOfMemory = "SERVER_ERROR out of memory storing object: "

// fatalError is an error that a retry cannot fix. It fails the Loader.
type fatalError struct{ error }

var errUnauthenticated = errors.New("authentication is required: pass a valid login file with --login")

// sendBatch sends a batch and removes the records that got a final response. The error explains why
// the others remain. It is nil if they only await a comparison or a write that keeps a touch.
func (w *worker) sendBatch(b *batch) error {
	if w.client == nil {
		cfg := w.l.cfg.Client
		cfg.Timeout = maxBatchTimeout
		w.endpoint = w.l.cfg.Endpoints[w.endpointIndex%len(w.l.cfg.Endpoints)]
		w.client = netclient.NewPinned(cfg, w.endpoint)
	}
	w.sent.Ops, w.sent.Results = w.sent.Ops[:0], w.sent.Results[:0]
	for i := range b.items {
		op := &b.items[i].op
		if b.items[i].isComparing { // Kept requests the raw values, with their index terms
			w.sent.Ops = append(w.sent.Ops, kv.Op{Kind: kv.Get, Key: op.Key, Siblings: true, Kept: true})
			continue
		}
		// The merge of a backup must not restore keys that were deleted since the loss of data.
		op.UnlessDeleted = w.l.isMerge() && !b.items[i].keepsTouch
		w.sent.Ops = append(w.sent.Ops, *op)
	}
	defer func() { // Do not keep large values alive
		clear(w.sent.Ops)
		clear(w.sent.Results)
	}()
	ctx, cancel := context.WithTimeout(w.l.ctx, batchTimeout+time.Duration(len(b.bytes)>>20)*time.Second)
	defer cancel()
	w.client.Do(ctx, &w.sent)

	var retryErr error
	keep := b.items[:0]
	for i := range b.items {
		req, res := &b.items[i], &w.sent.Results[i]
		if w.needsComparison(req, res) {
			req.isComparing = true
			keep = append(keep, *req)
			continue
		}
		if w.mayBeTouched(req, res) {
			// If Expiry equals ReadExpiry, the write keeps the key's current expiration time (kv.Op.DetectTouch).
			req.keepsTouch, req.op.Expiry = true, req.op.ReadExpiry
			keep = append(keep, *req)
			continue
		}
		count := w.countResult
		if req.isComparing {
			count = w.countComparison
		}
		err := count(req, res)
		if err == nil {
			continue
		}
		if _, isFatal := errors.AsType[fatalError](err); isFatal {
			return err
		}
		if w.client != nil && netclient.IsConnectionError(res.Err) {
			w.disconnect()
			w.endpointIndex++
		}
		retryErr = err
		keep = append(keep, *req)
	}
	b.items = keep
	return retryErr
}

// needsComparison reports whether only the key's contents can tell the outcome of a write whose condition has failed.
// An earlier attempt that ended in doubt may have made it fail.
func (w *worker) needsComparison(req *request, res *kv.Result) bool {
	mayHaveReplaced := res.Status == kv.Exists && req.inDoubt && req.op.Kind == kv.Set
	return w.l.cfg.Compares && (res.Status == kv.NotStored || mayHaveReplaced)
}

// mayBeTouched reports whether the write of a merge may have failed only because a client has touched the key.
// The key should then get the backup's value, but keep the expiration time that the client has set.
func (w *worker) mayBeTouched(req *request, res *kv.Result) bool {
	return w.l.isMerge() && res.Status == kv.Exists && req.op.DetectTouch && req.op.Expiry != req.op.ReadExpiry
}

// countComparison is countResult for the read of a key.
func (w *worker) countComparison(req *request, res *kv.Result) error {
	outcome := Outcome{Key: req.op.Key, Kind: Different}
	switch {
	case errors.Is(res.Err, netclient.ErrDenied) && !errors.Is(res.Err, netclient.ErrAuth):
		w.l.recordRejection(req.op.Key, ReasonUnreadable)
		return nil
	case res.Err != nil:
		return w.classifyFailure(req, res.Err)
	case res.Status == kv.Miss:
		outcome.Kind = Absent
	case !w.l.isSameAs(req, res):
	case req.inDoubt:
		w.l.reportStored(req, &res.Item, req.valueCount > 1+len(res.Siblings))
		return nil
	default:
		outcome.Kind = Equal
	}
	w.l.report(outcome)
	return nil
}

// countResult counts the outcome of a record. After an error that is not a fatalError, the record
// must be sent again.
// Siblings are the conflicting values of an always-writable key. req.valueCount is their number, or 0 for a record
// with a single value.
func (w *worker) countResult(req *request, res *kv.Result) error {
	switch outcome := (Outcome{Key: req.op.Key}); {
	case req.op.Kind == kv.Delete && (res.Status == kv.OK || res.Status == kv.Miss):
		outcome.Kind = Removed
		w.l.report(outcome)
	case res.Status == kv.NotStored && req.inDoubt && req.valueCount > 1 && !w.hasAllValues(req):
		w.l.recordRejection(req.op.Key,
			"the key exists, but a lost response leaves its siblings unconfirmed: check it with 'unkai explain'")
	case res.Status == kv.OK && req.hasTooManySiblings:
		w.l.recordRejection(req.op.Key, "only the newest value is stored, because the siblings exceed the limit of a key: read them with 'unkai export' and merge them")
	case res.Status == kv.OK, res.Status == kv.NotStored && req.inDoubt: // an earlier attempt may have stored it
		lostSiblings := req.valueCount > 0 && res.Status == kv.OK && 1+len(res.Siblings) != req.valueCount
		w.l.reportStored(req, &res.Item, lostSiblings)
	// In a merge, Miss means that the key was deleted since the loss of data (kv.Op.UnlessDeleted).
	case res.Status == kv.Miss && w.l.isMerge() && !w.l.clock.hasExpired(req.expiry):
		w.l.cfg.OnDeleted(req.op.Key)
	case res.Status == kv.Miss && w.l.isMerge():
		outcome.Kind = Expired
		w.l.report(outcome)
	case res.Status == kv.NotStored, req.op.Compare && (res.Status == kv.Exists || res.Status == kv.Miss):
		outcome.Kind = w.classifyFailedCondition(req, res.Status)
		w.l.report(outcome)
	case res.Status == kv.TooLarge:
		w.l.recordRejection(req.op.Key, "the value is too large: raise --max-value on the nodes and gateways, or -I of memcached")
	case res.Err == nil:
		return fatalError{fmt.Errorf("unexpected response from %s: %v", w.endpoint, res.Status)}
	default:
		req.inDoubt = req.inDoubt || res.Status == kv.InDoubt
		return w.classifyFailure(req, res.Err)
	}
	return nil
}

// classifyFailedCondition returns the outcome of a failed add (NotStored) or compare-and-swap (Exists or Miss). A
// failed add gets here only without Config.Compares, and Equal then means just that the key exists.
func (w *worker) classifyFailedCondition(req *request, status kv.Status) OutcomeKind {
	switch {
	case status == kv.NotStored:
		return Equal
	case status == kv.Exists:
		return Different
	case w.l.cfg.Compares && w.l.clock.hasExpired(req.expiry):
		return Expired
	}
	return Absent
}

// confirmAttempts is how often a worker tries to read a key whose write has ended in doubt.
// If all reads fail, the worker counts the record as rejected, so that the operator checks the key.
const confirmAttempts = 3

// hasAllValues reads a key, and reports whether it has every value of the record. A write of large siblings
// can take effect although it times out.
func (w *worker) hasAllValues(req *request) bool {
	if w.client == nil {
		return false
	}
	for range confirmAttempts {
		ctx, cancel := context.WithTimeout(w.l.ctx, maxBatchTimeout)
		read := kv.Batch{
			Ops: []kv.Op{{Kind: kv.Get, Key: req.op.Key, Siblings: true, Kept: true, NoBump: true}},
		}
		w.client.Do(ctx, &read)
		cancel()
		if res := &read.Results[0]; res.Err == nil {
			stored := slices.Concat([]kv.Item{res.Item}, res.Siblings)
			isMissing := func(want kv.Item) bool {
				return !slices.ContainsFunc(stored, func(it kv.Item) bool {
					return bytes.Equal(it.Value, want.Value)
				})
			}
			hasFirstValue := !isMissing(kv.Item{Value: req.op.Value})
			return len(stored) >= req.valueCount && hasFirstValue && !slices.ContainsFunc(req.op.Beside, isMissing)
		}
	}
	return false
}

// classifyFailure returns a fatalError, an error that calls for a retry, or nil after it has counted
// the record as rejected.
// A reply that contains " may not " means that the user lacks a permission for the key.
func (w *worker) classifyFailure(req *request, err error) error {
	reply, isReply := errors.AsType[*netclient.ServerError](err)
	switch {
	case errors.Is(err, netclient.ErrLoginRequired),
		isReply && strings.HasPrefix(reply.Reply, "CLIENT_ERROR authentication"):
		return fatalError{fmt.Errorf("%s: %w", w.endpoint, errUnauthenticated)}
	case errors.Is(err, netclient.ErrUnexpectedReply):
		return fatalError{err}
	case !isReply:
		return err // It names the endpoint
	case strings.HasPrefix(reply.Reply, outOfMemory+"namespace "): // Keys of other namespaces still fit
		w.l.recordFullNamespace(req.op.Key, strings.TrimPrefix(reply.Reply, outOfMemory))
		return nil
	case errors.Is(err, hashtag.ErrTooLarge):
		w.l.recordRejection(req.op.Key, hashtag.TooLargeText)
		return nil
	case strings.HasPrefix(reply.Reply, "ERROR"):
		return fatalError{fmt.Errorf("%s does not support the command ms: --endpoint must be an Unkai node or gateway, or memcached 1.6 or later",
			w.endpoint)}
	case strings.HasPrefix(reply.Reply, "CLIENT_ERROR"),
		strings.HasPrefix(reply.Reply, "SERVER_ERROR not applied") && strings.Contains(reply.Reply, " may not "):
		w.l.recordRejection(req.op.Key, reply.Error())
		return nil
	}
	return fmt.Errorf("%s: %w", w.endpoint, err)
}
