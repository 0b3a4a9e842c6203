package gateway

import (
	"unkai/internal/cluster/gatewaylink"
	"unkai/internal/core/kv"
	"unkai/internal/process/clientside"
	"unkai/internal/query/bulkdelete"
)

// This file removes keys in bulk for the gateway's clients: flush_all, FLUSHDB and deletion by prefix. The
// watcher sends a flush to the nodes, and package bulkdelete removes the keys with a prefix.

// unprefixed accesses the cluster without adding the gateway's --prefix. The deleter uses it, because it
// adds the prefix itself.
type unprefixed struct {
	*gatewaylink.Watcher
	ports *clientside.Ports // Its router is created after the deleter
}

func (u unprefixed) Do(b *kv.Batch) { u.ports.Router.Do(b) }

func (gw *Gateway) newDeleter() *bulkdelete.Deleter {
	return bulkdelete.New(bulkdelete.Config{
		Cluster:   unprefixed{gw.watcher, &gw.ports},
		Topology:  gw.watcher.View,
		Flush:     gw.watcher.Flush,
		KeyPrefix: gw.cfg.Prefix,
	})
}

func (gw *Gateway) servingDeleter() *bulkdelete.Deleter { return gw.deleter }
