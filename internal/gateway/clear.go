package gateway

import (
	"context"

	"unkai/internal/core/kv"
	"unkai/internal/query/bulkdelete"
)

// This file removes keys in bulk for the gateway's clients: flush_all, FLUSHDB and deletion by prefix. The
// watcher sends a flush to the nodes, and package bulkdelete removes the keys with a prefix.

// unprefixed accesses the cluster without adding the gateway's --prefix. The deleter uses it, because it
// adds the prefix itself.
type unprefixed Gateway

func (u *unprefixed) Do(b *kv.Batch) { u.ports.Router.Do(b) }

func (u *unprefixed) ListPage(ctx context.Context, q *kv.List) (kv.Page, error) {
	return u.watcher.ListPage(ctx, q)
}

// SurveyNodes reports which nodes are unreachable or may hold writes that a delete would miss.
func (u *unprefixed) SurveyNodes(ctx context.Context) (bulkdelete.Survey, error) {
	return u.watcher.SurveyNodes(ctx)
}

func (u *unprefixed) DeleteEverywhere(ctx context.Context, keys [][]byte) (int64, error) {
	return u.watcher.DeleteEverywhere(ctx, keys)
}

func (gw *Gateway) newDeleter() *bulkdelete.Deleter {
	return bulkdelete.New(bulkdelete.Config{
		Cluster:   (*unprefixed)(gw),
		Topology:  gw.watcher.View,
		Flush:     gw.watcher.Flush,
		KeyPrefix: gw.cfg.Prefix,
	})
}

func (gw *Gateway) servingDeleter() *bulkdelete.Deleter { return gw.deleter }
