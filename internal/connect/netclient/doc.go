// Package netclient runs operations on a cluster over the memcached meta protocol. It is the
// network backend of package client, and the command-line tools use it directly.
//
// A Client has one node for each address, and a node has a few pipelined connections. Each
// connection has a writer goroutine, which sends all queued requests in one write, and a reader
// goroutine. A poller goroutine refreshes the routing table, and a monitor goroutine pings
// the nodes that failed or stalled.
//
// A seed is a configured address, and a discovered node is one from the routing table. The client stays with the
// first cluster that it reached, which it recognizes by its fingerprint ([ClusterPin]).
//
// A [view] holds the nodes and the routing table ([routes.Table]). A node has a [pool] of connections for each class of
// requests. A [retrier] times the attempts at a call. A write is retried only if it was never sent, or if the server
// reported that it had no effect.
//
// The extensions are Unkai's additions to the memcached protocol (docs/reference/PROTOCOL.md). memcached
// lacks them. It provides no routes, listings or siblings, and expiration times in whole seconds.
package netclient
