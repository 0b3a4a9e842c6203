package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strconv"
	"sync/atomic"
	"time"

	"unkai"
)

// Question is a request for a part, or for the rest of one.
type Question struct {
	Part   int
	From   uint64 // the first hash
	Prefix []byte
	// Since has the digests of the stored part. The node sends only what differs from them.
	Since []Sums
	// Kept asks for client-supplied index terms before each value. Older clients do not set it.
	Kept bool
	// Copy asks the nodes to journal changes for this directory, and to send only those.
	Copy Copy
}

// Copy identifies the directory that is being updated. Older clients do not send it.
type Copy struct {
	ID    uint64 // 0: none
	Since uint32 // the run that has read the part before
	Run   uint32 // this one
}

// Path encodes the request as an HTTP path, with the digests in the body.
func (q *Question) Path() (path string, body []byte, err error) {
	v := url.Values{"part": {strconv.Itoa(q.Part)}, "prefix": {string(q.Prefix)}, "from": {fmt.Sprintf("%x", q.From)}, "terms": {"1"}}
	if c := q.Copy; c.ID != 0 {
		v.Set("copy", fmt.Sprintf("%x.%x.%x", c.ID, c.Since, c.Run))
	}
	var b bytes.Buffer
	w, err := NewWriter(&b, &Head{Format: Format, Part: q.Part})
	for i := 0; i < len(q.Since) && err == nil; i++ {
		err = w.Sums(&q.Since[i])
	}
	if err == nil {
		err = w.Close(0)
	}
	return "/v1/backup?" + v.Encode(), b.Bytes(), err
}

// ReadQuestion reads what Path has written.
func ReadQuestion(query url.Values, body io.Reader) (q Question, err error) {
	if q.Part, err = strconv.Atoi(query.Get("part")); err != nil {
		return q, fmt.Errorf("part: %q is not a number", query.Get("part"))
	}
	if from := query.Get("from"); from != "" {
		if q.From, err = strconv.ParseUint(from, 16, 64); err != nil {
			return q, fmt.Errorf("from: %q is not a hexadecimal hash", from)
		}
	}
	if c := query.Get("copy"); c != "" {
		if _, err := fmt.Sscanf(c, "%x.%x.%x", &q.Copy.ID, &q.Copy.Since, &q.Copy.Run); err != nil {
			return q, fmt.Errorf("copy: %q is not ID.SINCE.RUN", c)
		}
	}
	q.Prefix, q.Kept = []byte(query.Get("prefix")), query.Has("terms")
	r, err := NewReader(body)
	if errors.Is(err, io.EOF) { // no digests: send everything
		return q, nil
	}
	if err != nil {
		return q, err
	}
	r.Summed = func(s *Sums) error {
		q.Since = append(q.Since, *s)
		return nil
	}
	if _, err := r.Next(); !errors.Is(err, io.EOF) {
		return q, fmt.Errorf("read the digests: %w", err)
	}
	return q, nil
}

// Parts returns the number of parts in a backup of a cluster. Many small parts leave little to
// reread after an interruption or damage.
func Parts(buckets int) int { return min(maxParts, buckets) }

// Source is the cluster that is backed up.
type Source struct {
	Cluster string // its ID; another cluster's node may have taken over an address
	Parts   int
	Nodes   []string // tried in turn, until an error is Final
	Ask     func(ctx context.Context, node string, q *Question) (io.ReadCloser, error)
	// Patience is how long to retry without progress.
	Patience time.Duration
	Pace     *Pace

	turn atomic.Int64
}

// Taker receives a part: first digests, then ranges with their keys.
type Taker interface {
	Sums(*Sums) error
	Range(Range) error
	Key(*unkai.Listed) error
}

// Keeper is a Taker that updates a Copy. It receives individually changed keys between the digests
// and the ranges. After a failover, some of those keys and digests are repeated.
type Keeper interface {
	Taker
	Apart(k *unkai.Listed, gone bool) error
}

// Final is an error that a retry cannot fix.
type Final struct{ Err error }

func (e Final) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e Final) Unwrap() error { return e.Err }

// Part sends each key of a part to a Taker once. If a node fails, it resumes at another node.
func (s *Source) Part(ctx context.Context, q Question, to Taker) error {
	var last *unkai.Listed // that was taken
	heard := time.Now()
	for {
		from := q.From
		err := s.once(ctx, &q, to, &last)
		var no Final
		switch {
		case err == nil:
			return nil
		case errors.As(err, &no):
			return no.Err
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case q.From != from:
			heard = time.Now()
			continue
		case time.Since(heard) > s.Patience:
			return fmt.Errorf("no node has sent data for %v: %w", s.Patience, err)
		}
		select {
		case <-ctx.Done():
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// silence is how long to wait for data from one node.
const silence = 20 * time.Second

func (s *Source) once(ctx context.Context, q *Question, to Taker, last **unkai.Listed) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	node := s.Nodes[int(s.turn.Add(1))%len(s.Nodes)]
	idle := time.AfterFunc(silence, func() { cancel(fmt.Errorf("%s has sent no data for %v", node, silence)) })
	defer idle.Stop()
	body, err := s.Ask(ctx, node, q)
	if err != nil {
		return err
	}
	defer func() { _ = body.Close() }() // read to its end, or of no use
	r, err := NewReader(&paced{r: body, pace: s.Pace, idle: idle})
	if errors.Is(err, io.EOF) { // callers take io.EOF for success
		return fmt.Errorf("%s sent an empty response", node)
	}
	if err != nil {
		return err
	}
	if r.Head.Cluster != s.Cluster {
		return fmt.Errorf("%s belongs to another cluster", node)
	}
	mine := func(err error) error {
		if err != nil {
			return Final{err}
		}
		return nil
	}
	if q.From == 0 { // sums that were taken later may say that old keys are new ones
		r.Summed = func(s *Sums) error { return mine(to.Sums(s)) }
	}
	r.Ranged = func(x Range) error {
		q.Since = nil // after a failover, the rest of this range is needed even if its digest matches
		return mine(to.Range(x))
	}
	r.SoFar = func(next uint64) { q.From = next }
	for {
		k, err := r.Next()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		}
		if r.Apart {
			keeper, ok := to.(Keeper)
			if !ok {
				return fmt.Errorf("%s sent changes instead of all keys", node)
			}
			if err := keeper.Apart(k, r.Gone); err != nil {
				return Final{err}
			}
			continue
		}
		if l := *last; l != nil && (k.Hash < l.Hash || k.Hash == l.Hash && bytes.Compare(k.Key, l.Key) <= 0) {
			continue // it was taken before
		}
		if err := to.Key(k); err != nil {
			return Final{err}
		}
		*last, q.From = k, k.Hash
	}
}
