package gateway

import (
	"context"
	"slices"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/telemetry/activity"
)

// prefixLister forwards key listings to the nodes. It adds the gateway's prefix to requests and
// strips it from results.
type prefixLister Gateway

func (l *prefixLister) ListPage(ctx context.Context, q *kv.List) (kv.Page, error) {
	prefixed := *q
	prefixed.Prefixes = l.addPrefix(q.Prefixes)
	start := time.Now()
	page, err := l.watcher.ListPage(ctx, &prefixed)
	if err != nil { // The node that builds a page logs it if it is slow
		l.slowLog.RecordListing(ctx, &prefixed, time.Since(start), activity.Timings{}, err)
	}
	for i := range page.Keys {
		page.Keys[i].Key = page.Keys[i].Key[len(l.cfg.Prefix):]
	}
	return page, err
}

func (l *prefixLister) EstimateCount(ctx context.Context, prefixes [][]byte) (kv.Count, error) {
	return l.watcher.EstimateCount(ctx, l.addPrefix(prefixes))
}

func (l *prefixLister) addPrefix(prefixes [][]byte) [][]byte {
	if l.cfg.Prefix == "" {
		return prefixes
	}
	if len(prefixes) == 0 {
		return [][]byte{[]byte(l.cfg.Prefix)}
	}
	out := make([][]byte, len(prefixes))
	for i, prefix := range prefixes {
		out[i] = slices.Concat([]byte(l.cfg.Prefix), prefix)
	}
	return out
}
