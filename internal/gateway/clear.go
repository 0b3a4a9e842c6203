package gateway

import (
	"context"
	"errors"

	"unkai"
	"unkai/internal/cluster/watch"
	"unkai/internal/query/bulkdelete"
	"unkai/internal/server/frontend"
)

// This file removes keys in bulk for the gateway's clients: flush_all, FLUSHDB and deletion by prefix. The
// watcher sends a flush to the nodes, and package bulkdelete removes the keys with a prefix.

// unprefixed accesses the cluster without adding the gateway's --prefix. The deleter uses it, because it
// adds the prefix itself.
type unprefixed Gateway

func (u *unprefixed) Do(b *unkai.Batch) { u.ports.Router.Do(b) }

func (u *unprefixed) ListPage(ctx context.Context, q *unkai.List) (unkai.Page, error) {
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
		Cluster:        (*unprefixed)(gw),
		Topology:       gw.watcher.View,
		Flush:          gw.watcher.Flush,
		HasFlushPrefix: gw.cfg.FlushPrefix != "",
		KeyPrefix:      gw.cfg.Prefix,
	})
}

func (gw *Gateway) servingDeleter() *bulkdelete.Deleter { return gw.deleter }

var errFlushWithPrefix = errors.New(
	"flush_all is disabled on a gateway with --prefix, because it would empty the whole cluster; set --flush-prefix")

// flush runs a client's flush. It obeys the nodes' --disable-flush-all unless the gateway has --flush-prefix.
func (gw *Gateway) flush(ctx context.Context, req bulkdelete.FlushRequest) error {
	if gw.cfg.FlushPrefix == "" {
		if gw.cfg.Prefix != "" && !req.NamesDatabase {
			return frontend.NotAppliedError{Err: errFlushWithPrefix}
		}
		if err := gw.watcher.CheckFlush(ctx); err != nil {
			return translateFlushError(err)
		}
	}
	return translateFlushError(gw.deleter.Flush(ctx, req))
}

// translateFlushError converts the errors of a removal that had no effect to those that the client
// servers recognize.
func translateFlushError(err error) error {
	switch {
	case errors.Is(err, watch.ErrFlushDisabled):
		return frontend.ErrFlushDisabled
	case errors.Is(err, watch.ErrNotSent), errors.Is(err, bulkdelete.ErrNotStarted):
		return frontend.NotAppliedError{Err: err}
	}
	return err
}
