// Package admin is the HTTP server of nodes and gateways. It serves health checks, metrics,
// status, profiles, cluster operations, backups and keys.
//
// # Request handling
//
//  1. limitListener admits at most MaxConns connections and evicts idle ones at the limit.
//  2. checkHost rejects unknown host names, to prevent DNS rebinding. By default it checks only loopback
//     addresses.
//  3. routeKeys serves /v1/keys/KEY without the mux, which would alter some keys.
//  4. The mux sets the route's write deadline, checks its permission and calls its handler.
//
// The routes for keys and the list of users check permissions in their handlers. Routes that
// change the cluster or return values reject requests from web pages, except that the status page may read
// keys. Errors from handlers carry a code in the header api.CodeHeader.
//
// A client's permissions are an [access.Grant]. A nil grant allows everything. access.go defines the local user.
//
// Most handlers only decode a request and call an interface of [Config] (json.go). Package api defines their JSON.
// A request for a key runs in a [frontend.Session] (keys*.go), and its ETag is described on [conditions]. The metrics
// (metrics*.go) are derived from an [api.Status]. audit.go records requests in the audit log.
//
// # Concurrency
//
// Start runs the accept loop in one goroutine, and net/http adds one per connection. The
// functions in Config are therefore called concurrently, also while the process starts or stops.
// The only lock is limitListener.mu. It is never held while a handler runs.
package admin
