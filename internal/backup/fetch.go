package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/base/wait"
)

// This file downloads the parts of a backup from the cluster. A part holds the keys of one range of hashes,
// and any node can serve it (package source). Digests summarize the keys that the backup already has, so
// that the node sends only changes. A gap is a range of hashes whose keys the cluster cannot supply.

// Request is a request for a part, or for the rest of one.
type Request struct {
	Part      int
	FirstHash uint64 // the hash at which to resume
	Prefix    []byte
	// PrevDigests has the digests of the stored part. The node sends only what differs from them.
	PrevDigests []Digests
	// RawValue asks for client-supplied index terms before each value. The first build of 0.2.0 does
	// not set it.
	RawValue bool
	// WantsCAS asks for the CAS unique of each key. Releases up to 0.4.0 do not set it.
	WantsCAS bool
	// BackupID asks the nodes to journal changes for this directory, and to send only those.
	BackupID ID
	// AllowGaps asks the node to send a Gap for keys that it cannot read, without waiting for their
	// replicas. Nodes up to 0.3.0 ignore it.
	AllowGaps bool
	// KnowsDataLoss confirms that the client knows of the part's suspect and lost buckets.
	// A suspect bucket may lack acknowledged writes, and a lost bucket has restarted empty.
	// Without the confirmation, the node ends such a part with an error.
	KnowsDataLoss bool
}

// ID identifies the directory that is being updated. The first build of 0.2.0 does not send it.
type ID struct {
	ID      uint64 // 0: none
	PrevRun uint32 // the run that last read the part
	Run     uint32 // the current run
}

// Encode encodes the request as an HTTP path, with the digests in the body.
func (q *Request) Encode() (path string, body []byte, err error) {
	v := url.Values{"part": {strconv.Itoa(q.Part)}, "prefix": {string(q.Prefix)}, "from": {fmt.Sprintf("%x", q.FirstHash)}, "terms": {"1"}}
	if c := q.BackupID; c.ID != 0 {
		v.Set("copy", fmt.Sprintf("%x.%x.%x", c.ID, c.PrevRun, c.Run))
	}
	if q.WantsCAS {
		v.Set("cas", "1")
	}
	if q.AllowGaps {
		v.Set("gaps", "1")
	}
	if q.KnowsDataLoss {
		v.Set("data_loss", "1")
	}
	var b bytes.Buffer
	w, err := NewWriter(&b, &Header{Format: Format, Part: q.Part})
	for i := 0; i < len(q.PrevDigests) && err == nil; i++ {
		err = w.WriteDigests(&q.PrevDigests[i])
	}
	if err == nil {
		err = w.Close(0)
	}
	return "/v1/backup?" + v.Encode(), b.Bytes(), err
}

// DecodeRequest decodes a request that Encode produced.
func DecodeRequest(query url.Values, body io.Reader) (q Request, err error) {
	if q.Part, err = strconv.Atoi(query.Get("part")); err != nil {
		return q, fmt.Errorf("part: %q is not a number", query.Get("part"))
	}
	if from := query.Get("from"); from != "" {
		if q.FirstHash, err = strconv.ParseUint(from, 16, 64); err != nil {
			return q, fmt.Errorf("from: %q is not a hexadecimal hash", from)
		}
	}
	if c := query.Get("copy"); c != "" {
		if _, err := fmt.Sscanf(c, "%x.%x.%x", &q.BackupID.ID, &q.BackupID.PrevRun, &q.BackupID.Run); err != nil {
			return q, fmt.Errorf("copy: %q is not ID.SINCE.RUN", c)
		}
	}
	q.Prefix = []byte(query.Get("prefix"))
	q.RawValue = query.Has("terms")
	q.WantsCAS = query.Has("cas")
	q.AllowGaps = query.Has("gaps")
	q.KnowsDataLoss = query.Has("data_loss")
	r, err := NewReader(body)
	if errors.Is(err, io.EOF) { // no digests: send everything
		return q, nil
	}
	if err != nil {
		return q, err
	}
	r.OnDigests = func(s *Digests) error {
		q.PrevDigests = append(q.PrevDigests, *s)
		return nil
	}
	if _, err := r.Next(); !errors.Is(err, io.EOF) {
		return q, fmt.Errorf("read the digests: %w", err)
	}
	return q, nil
}

// PartCount returns the number of parts in a backup of a cluster. Many small parts leave little to
// reread after an interruption or corruption.
func PartCount(buckets int) int { return min(maxParts, buckets) }

// Source is the cluster that is backed up.
type Source struct {
	Cluster string // cluster ID; a node of another cluster may now have one of the addresses
	Parts   int
	Nodes   []string // tried round-robin, until a PermanentError
	Send    func(ctx context.Context, node string, q *Request) (io.ReadCloser, error)
	// RetryTimeout is how long to retry without progress.
	RetryTimeout time.Duration
	// GapTimeout is how long to wait for unavailable keys before skipping them. Only the first gap
	// waits that long. If it is 0, nothing is skipped.
	GapTimeout time.Duration
	Limiter    *RateLimiter
	// WithCAS stores the CAS unique of each key, which release 0.4.0 cannot read.
	WithCAS bool
	// DataLoss has a gap for each bucket that a recovery left suspect or lost.
	DataLoss []Gap
	// Gaps summarizes the gaps that were written.
	Gaps GapReport

	hasSkipped atomic.Bool // a gap was written, so later ones do not wait for GapTimeout

	nearNodes, farNodes    []string     // the nodes that responded to MeasureDistances
	concurrency            int          // 0 before MeasureDistances
	nextNode, nextNearNode atomic.Int64 // round-robin counters of pickNode

	mu            sync.Mutex           // guards the two maps
	failedAt      map[string]time.Time // the time of each node's last failed request
	unreachableAt map[string]time.Time // the same, but without the errors that nodes report in a part

	streamedKeys atomic.Int64
}

// Sink receives a part: first digests, then ranges with their keys.
type Sink interface {
	WriteDigests(*Digests) error
	WriteRange(Range) error
	WriteKey(*unkai.Listed) error
}

// IncrementalSink is a Sink that updates an existing backup. It receives individually changed keys
// between the digests and the ranges. After a failover, some of those keys and digests are
// repeated.
type IncrementalSink interface {
	Sink
	WriteChange(k *unkai.Listed, deleted bool) error
}

// PermanentError is an error that a retry cannot fix.
type PermanentError struct{ Err error }

func (e PermanentError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e PermanentError) Unwrap() error { return e.Err }

// FetchPart sends each key of a part to a Sink once. If a node fails, it resumes at another node.
// A GapSink receives a gap for the keys that stay unavailable. With other sinks, FetchPart fails.
func (s *Source) FetchPart(ctx context.Context, q Request, sink Sink) error {
	keys := keyWriter{sink: sink, request: &q}
	q.WantsCAS = s.WithCAS
	gaps := newGapFilter(s, &q, sink)
	if err := gaps.writeDataLoss(); err != nil {
		return err
	}
	lastProgress := time.Now()
	for isRetry := false; ; isRetry = true {
		from := q.FirstHash
		node := gaps.prepareAttempt(isRetry)
		err := s.fetchFromNode(ctx, node, &q, sink, &keys, gaps)
		var permanent PermanentError
		switch {
		case err == nil:
			return nil
		case errors.As(err, &permanent):
			return permanent.Err
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, errUnconfirmedGap): // another node must also fail to read the keys (gap_filter.go)
			lastProgress = time.Now()
			continue
		}
		s.recordFailure(node)
		gaps.recordFailure(node, err, q.FirstHash != from)
		switch {
		case q.FirstHash != from:
			lastProgress = time.Now()
			continue
		case time.Since(lastProgress) > s.RetryTimeout:
			return fmt.Errorf("no node has sent data for %v: %w", s.RetryTimeout, err)
		}
		_ = wait.Sleep(ctx, 200*time.Millisecond) // the next attempt reports a cancellation
	}
}

// idleTimeout is how long to wait for data from one node.
// A node that waits for its throttle sends progress frames more often (package source).
const idleTimeout = 20 * time.Second

// fetchFromNode sends q to a node and writes the response to sink. It advances
// q.FirstHash, so that a retry resumes there. Errors from sink are
// returned as PermanentError.
func (s *Source) fetchFromNode(ctx context.Context, node string, q *Request, sink Sink, keys *keyWriter, gaps *gapFilter) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	idle := time.AfterFunc(idleTimeout, func() { cancel(fmt.Errorf("%s has sent no data for %v", node, idleTimeout)) })
	defer idle.Stop()
	body, err := s.Send(ctx, node, q)
	if err != nil {
		return err
	}
	defer func() { _ = body.Close() }() // fully read or abandoned
	r, err := NewReader(&throttledReader{r: body, limiter: s.Limiter, idle: idle})
	if errors.Is(err, io.EOF) { // callers treat io.EOF as success
		return fmt.Errorf("%s sent an empty response", node)
	}
	if err != nil {
		return err
	}
	if r.Header.Cluster != s.Cluster {
		return fmt.Errorf("%s belongs to another cluster", node)
	}
	asPermanent := func(err error) error {
		if err != nil {
			return PermanentError{err}
		}
		return nil
	}
	if q.FirstHash == 0 { // digests taken on a resumed request could mark outdated keys as current
		r.OnDigests = func(s *Digests) error { return asPermanent(sink.WriteDigests(s)) }
	}
	keys.startResponse()
	r.OnRange = func(x Range) error {
		q.PrevDigests = nil // after a failover, the rest of this range is needed even if its digest matches
		if err := keys.flush(); err != nil {
			return err
		}
		return asPermanent(sink.WriteRange(x))
	}
	if q.AllowGaps {
		r.OnGap = func(g *Gap) error {
			if err := keys.flush(); err != nil {
				return err
			}
			return gaps.handleGap(node, g)
		}
	}
	r.OnProgress = func(next uint64) error {
		err := keys.flush()
		q.FirstHash = max(q.FirstHash, next)
		return err
	}
	for {
		k, err := r.Next()
		switch {
		case errors.Is(err, io.EOF):
			return keys.flush()
		case err != nil:
			return err
		case r.IsChange:
			incremental, ok := sink.(IncrementalSink)
			if !ok {
				return fmt.Errorf("%s sent changes instead of all keys", node)
			}
			err = asPermanent(incremental.WriteChange(k, r.Deleted))
		default:
			err = keys.add(k)
		}
		if err != nil {
			return err
		}
	}
}

// keyWriter passes the keys of a part to a sink. The keys with one hash all come from the same response. The keys
// of a hash tag have one hash, so a failover cannot mix two states of their group.
type keyWriter struct {
	sink    Sink
	request *Request
	// pending has the latest keys of the current response, which all have one hash. Any frame other than a key
	// with that hash shows that they are complete.
	pending []*unkai.Listed
	// written is the last key that the sink has received.
	written *unkai.Listed
}

// startResponse drops the pending keys of a failed response. The next one repeats them.
func (w *keyWriter) startResponse() { w.pending = nil }

// add takes the next key of a response. A node repeats keys after a failover, and when it lists a
// part again to skip an unreadable bucket.
func (w *keyWriter) add(k *unkai.Listed) error {
	if len(w.pending) > 0 {
		first := w.pending[0]
		if first.Hash != k.Hash || bytes.Equal(first.Key, k.Key) {
			if err := w.flush(); err != nil {
				return err
			}
		}
	}
	if w.written == nil || k.Hash > w.written.Hash {
		w.pending = append(w.pending, k)
	}
	return nil
}

// flush writes the pending keys, and lets a retry resume at their hash. Its errors are permanent.
func (w *keyWriter) flush() error {
	for _, k := range w.pending {
		if err := w.sink.WriteKey(k); err != nil {
			return PermanentError{err}
		}
		w.written = k
		w.request.FirstHash = k.Hash
	}
	w.pending = w.pending[:0]
	return nil
}

func (s *Source) chooseFormat() int {
	if s.WithCAS {
		return casFormat
	}
	return storedFormat
}
