// Package gateway implements "unkai gateway", a local proxy that routes memcached, Redis and HTTP clients
// to the cluster. A gateway stores no data and is not a cluster member.
//
// The gateway connects the client servers to a router. Its [gatewaylink.Watcher] follows the topology, and sends its
// flushes, listings and reports ([api.GatewayReport]) to the nodes. Nodes cannot call a gateway, so they request probes
// and diagnostics in their replies to those reports.
//
// # Startup
//
//  1. Load the certificates and bind the TCP ports. The client port refuses connections for now.
//  2. Open the peer transport, the memcached server and the admin server.
//  3. Wait until the watcher has fetched a topology from one of the Join addresses.
//  4. Open the client port or Unix socket, create the router, and serve clients.
//
// # Key prefix
//
// With Config.Prefix, the gateway prepends the prefix to every key and strips it from listings.
//
// # Concurrency
//
// A lifecycle.Process runs the goroutines: the topology watcher, the accept loops, the router, the
// health monitor, the fetch loop of statsCache, and the senders of reports, audit events,
// probe results and diagnostics. Shutdown drains the clients, stops these goroutines, sends a last report, and closes
// the transport and then the admin server. The only lock is statsCache.mu, which is not held during a
// fetch.
package gateway
