package gateway

import (
	"context"
	"slices"

	"unkai"
)

// lister has nodes list the keys of this gateway's clients: those with its prefix, which the clients
// do not see.
type lister Gateway

// ListPage implements memcache.Lister.
func (l *lister) ListPage(ctx context.Context, q *unkai.List) (unkai.Page, error) {
	whole := *q
	whole.Prefixes = l.under(q.Prefixes)
	p, err := l.follower.ListPage(ctx, &whole)
	for i := range p.Keys {
		p.Keys[i].Key = p.Keys[i].Key[len(l.cfg.Prefix):]
	}
	return p, err
}

// EstimateCount implements memcache.Lister.
func (l *lister) EstimateCount(ctx context.Context, prefixes [][]byte) (unkai.Count, error) {
	return l.follower.EstimateCount(ctx, l.under(prefixes))
}

func (l *lister) under(prefixes [][]byte) [][]byte {
	if l.cfg.Prefix == "" {
		return prefixes
	}
	if len(prefixes) == 0 {
		return [][]byte{[]byte(l.cfg.Prefix)}
	}
	out := make([][]byte, len(prefixes))
	for i, p := range prefixes {
		out[i] = slices.Concat([]byte(l.cfg.Prefix), p)
	}
	return out
}
