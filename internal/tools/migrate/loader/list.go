package loader

import (
	"errors"
	"fmt"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/connect/netclient"
	"unkai/internal/core/kv"
)

// ListPage returns one page of the cluster's keys. It retries for RetryTimeout, and is safe for concurrent use.
func (l *Loader) ListPage(q *kv.List) (kv.Page, error) {
	for start := time.Now(); ; {
		page, err := l.lister.ListPage(l.ctx, q)
		isPermanent := errors.Is(err, netclient.ErrDenied) || errors.Is(err, netclient.ErrOldServer) ||
			errors.Is(err, netclient.ErrOtherCluster)
		switch {
		case err == nil:
			l.stall.Store(nil)
			return page, nil
		case isPermanent || time.Since(start) > l.cfg.RetryTimeout:
			return page, fmt.Errorf("read the keys of Unkai: %w", err)
		}
		l.stall.Store(&err)
		if wait.Sleep(l.ctx, maxBackoff) != nil {
			return page, l.err()
		}
	}
}

// IsEmpty reports whether the cluster certainly has no keys.
func (l *Loader) IsEmpty() bool {
	for q := (kv.List{Limit: 1}); ; {
		page, err := l.lister.ListPage(l.ctx, &q)
		if err != nil || len(page.Keys) > 0 || page.Done {
			return err == nil && len(page.Keys) == 0
		}
		q.First = page.Next
	}
}
