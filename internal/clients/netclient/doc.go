// Package netclient runs operations on a cluster over the memcached meta protocol. It is the
// network backend of package client, and the command-line tools use it directly.
//
// A Client has one node for each address, and a node has a few pipelined connections. Each
// connection has a writer goroutine, which sends all queued requests in one write, and a reader
// goroutine. A monitor goroutine refreshes the routing table and probes nodes that failed or
// stalled.
//
// A write is retried only if it was never sent, or if the server reported that it had no effect.
//
// Servers of release 0.2.0 lack the protocol extensions (see docs/reference/PROTOCOL.md). They
// provide no routes, listings or siblings, and expiration times in whole seconds.
package netclient
