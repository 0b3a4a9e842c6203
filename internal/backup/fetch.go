package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
)

// This file downloads the parts of a backup from the cluster, and retries at other nodes.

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
	// GapTimeout is how long to wait for unavailable keys before skipping them. Only the first Gap waits that long.
	// If it is 0, nothing is skipped.
	GapTimeout time.Duration
	Limiter    *RateLimiter
	// ClockOffset is how far the cluster time is ahead of this machine's clock.
	ClockOffset time.Duration
	// WindowSize, if not 0, replaces maxFingerprints. Tests use it to get several requests for a small part.
	WindowSize int
	// DataLoss has a Gap for each bucket that a recovery left suspect or lost.
	DataLoss []Gap
	// Gaps summarizes the Gaps that were written.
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

// Sink receives the keys of a part in hash order, and its Gaps.
type Sink interface {
	WriteKey(*kv.Listed) error
	WriteGap(*Gap) error
}

// sinkReceiver passes the response to a request without fingerprints to a Sink.
type sinkReceiver struct{ Sink }

func (s sinkReceiver) replace(_ Range, keys []*kv.Listed) error {
	for _, k := range keys {
		if err := s.WriteKey(k); err != nil {
			return err
		}
	}
	return nil
}

// PermanentError is an error that a retry cannot fix.
type PermanentError struct{ Err error }

func (e PermanentError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e PermanentError) Unwrap() error { return e.Err }

// FetchPart sends each key of a part to a Sink once. If a node fails, it resumes at another node. The Sink receives
// a Gap for the keys that stay unavailable.
func (s *Source) FetchPart(ctx context.Context, q Request, sink Sink) error {
	return s.fetch(ctx, q, sinkReceiver{sink})
}

// fetch sends q to nodes until one completes its response. A retry is the same request from a later hash.
func (s *Source) fetch(ctx context.Context, q Request, to receiver) error {
	hashes := q.Hashes(s.Parts)
	// keys passes the responses on to the receiver. A hash is settled once the receiver needs nothing more for it, and
	// keys.next is the first one that is not.
	keys := &assembler{to: to, next: hashes.First, last: hashes.Last}
	q.FirstHash = hashes.First
	gaps := &gapFilter{source: s, request: &q, to: to}
	if err := gaps.writeDataLoss(); err != nil {
		return err
	}
	lastProgress := time.Now()
	for isRetry := false; ; isRetry = true {
		from := q.FirstHash
		node := gaps.prepareAttempt(isRetry)
		err := s.fetchFromNode(ctx, node, &q, keys, gaps)
		q.FirstHash = max(q.FirstHash, keys.next)
		permanent, isPermanent := errors.AsType[PermanentError](err)
		switch {
		case err == nil:
			return nil
		case isPermanent:
			return permanent.Err
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, errUnconfirmedGap): // another node must also fail to read the keys (gap_filter.go)
			lastProgress = time.Now()
			continue
		}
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

// IdleTimeout is how long to wait for data from one node.
const IdleTimeout = 20 * time.Second

// fetchFromNode sends q to a node and passes the response to keys.
func (s *Source) fetchFromNode(ctx context.Context, node string, q *Request, keys *assembler, gaps *gapFilter) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	idle := time.AfterFunc(IdleTimeout, func() { cancel(fmt.Errorf("%s has sent no data for %v", node, IdleTimeout)) })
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
	keys.startResponse()
	r.OnRange = keys.addRange
	r.OnProgress = keys.settleBelow
	if q.AllowGaps {
		r.OnGap = func(g *Gap) error {
			if err := keys.settleBelow(g.First); err != nil {
				return err
			}
			return gaps.handleGap(node, g)
		}
	}
	for {
		k, err := r.Next()
		switch {
		case errors.Is(err, io.EOF):
			return keys.finish()
		case err != nil:
			return err
		case r.IsChange:
			return fmt.Errorf("%s sent changes instead of all keys", node)
		}
		if err := keys.addKey(k); err != nil {
			return err
		}
	}
}

func (s *Source) windowSize() int { return cmp.Or(s.WindowSize, maxFingerprints) }
