package servercmd

import (
	"unkai/internal/cluster/membership"
	"unkai/internal/connect/adminclient"
	"unkai/internal/datapath/replica"
	"unkai/internal/query/listing"
	"unkai/internal/server/frontend"
)

// These constants belong to packages that do not import each other. A negative difference does not compile.
const (
	// A command must receive the node's result before it gives up.
	_ = uint64(adminclient.ChangeTimeout - membership.ChangeTimeout)
	_ = uint64(adminclient.ListTimeout - listing.MaxPageTime)
	// A shutdown must outlast the drain of its connections.
	_ = uint64(shutdownTimeout - frontend.DeliveryTimeout)
	// An ordinary batch must fit into the ordinary timeouts of a read.
	_ = uint64(replica.ShortBatchOps - frontend.MaxOps)
)
