package netclient

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"unkai/internal/base/wait"
)

// With these settings, the delays between the attempts of a call add up to about two seconds.
const (
	maxAttempts = 10
	minBackoff  = 20 * time.Millisecond
	maxBackoff  = 800 * time.Millisecond
)

// retrier holds the retry state of one call. It decides only whether and when another attempt is
// worthwhile. The caller must first establish that the failed attempt had no effect.
type retrier struct {
	client   *Client
	tried    []*node // The nodes that have failed this call; the next attempt prefers other nodes
	attempts int     // Those that have failed
	backoff  wait.Backoff
}

func (c *Client) newRetrier() retrier {
	return retrier{client: c, backoff: wait.Backoff{Min: minBackoff, Max: maxBackoff}}
}

// recordFailure records that n failed a request, and reports whether another attempt may succeed.
func (r *retrier) recordFailure(n *node, err error) bool {
	if !slices.Contains(r.tried, n) {
		r.tried = append(r.tried, n)
	}
	if errors.Is(err, ErrOldServer) { // This server lacks the extensions, so only another one can succeed
		return len(r.tried) < len(r.client.view.Load().nodes)
	}
	if errors.Is(err, ErrLoginRequired) { // The users have changed, and a new connection logs in again
		return r.client.cfg.Username != ""
	}
	return isTransient(err)
}

// awaitNext waits until the next attempt is due. It returns false if there must be none. The first
// retry starts at once, because it normally goes to another node.
func (r *retrier) awaitNext(ctx context.Context) bool {
	r.attempts++
	if r.client.cfg.DisableRetries || r.attempts == maxAttempts || ctx.Err() != nil {
		return false
	}
	if len(r.tried) >= len(r.client.view.Load().nodes) {
		r.tried = r.tried[:0]
	}
	if r.attempts == 1 {
		return true
	}
	d := r.backoff.Next()
	return wait.Sleep(ctx, d/2+rand.N(d/2)) == nil
}

// addContextError makes err also match the context's error, if the context has ended.
func addContextError(ctx context.Context, err error) error {
	if ctx.Err() == nil || errors.Is(err, ctx.Err()) {
		return err
	}
	return fmt.Errorf("%w (%w)", err, ctx.Err())
}
