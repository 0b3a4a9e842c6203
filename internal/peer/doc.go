// Package peer is the RPC transport between nodes. Other packages use the Network interface, which
// Transport implements over TCP with optional mutual TLS.
//
// # Terms
//
//   - The dialer opens a connection, and the listener accepts it. The connection is outbound at the
//     dialer and inbound at the listener.
//   - The class of a connection is its purpose: small calls, bulk data or discovery. The small connection to a node
//     carries the ordinary calls, and the bulk connection the large ones.
//   - A hello is the handshake message of either side.
//   - A boot ID identifies one run of a node. Each Transport has a new one, even within the same process.
//   - A tick is 10 ms of time during which this process was not paused (see clock).
//   - A burst is the frames that a connection's writer takes from its queue at once.
//   - A heartbeat is a frame that shows only that its sender is alive. A ping is a heartbeat that
//     requests one in return. An idle connection sends none, except for periodic pings.
//   - An echo request returns its body, and an empty one measures the round trip.
//   - A probe tests whether a new connection to a node works (diagnose.go).
//   - The final frame is the last frame of a listener that stops. It tells the dialer that the
//     requests without a response were not executed.
//   - A [remote] holds the state for one other node. [failureDetector] defines silences and dead nodes, and idle.go
//     explains when a node without a connection is presumed alive.
//   - A handshake can reveal a [Lineage], a [Mismatch], a [Duplicate], a [ForeignDial] or an old copy (positions.go).
//     Instead of certificates, nodes can use a shared secret (shared_key.go), and gateways a key that is derived
//     from it (gateway_key.go).
//
// # Connections
//
// Requests travel from the dialer to the listener, so two nodes that call each other use separate
// connections. A node opens up to two to each peer: one for small calls and one for bulk data. After
// a handshake that checks the protocol version, cluster ID and node ID, a connection multiplexes
// checksummed frames. A call proceeds as follows:
//
//  1. Transport.Call assigns the call a slot and queues a request frame.
//  2. The other node's reader passes the request to the Handler for its Kind.
//  3. The handler responds, immediately or later, which queues a response frame.
//  4. The caller's reader finds the slot and runs the call's Callback.
//
// A one-way call takes no slot, and the listener drops its response.
//
// # Invariants
//
//   - Every call completes exactly once. If it has a slot, the goroutine that frees the slot completes it.
//   - The transport never retries a call. MayHaveExecuted is false only if the request was not
//     sent, was rejected, or had no response before the listener's final frame.
//   - Queues are bounded. A full sender fails calls with ErrBusy, and a full receiver stops reading.
//     A stalled receiver rejects requests instead.
//
// # Failure detection
//
// A node pings a peer when a response is overdue or the connection has been idle. If no input
// follows within one round trip plus an adaptive timeout of 0.5 to 2 seconds (see failureDetector),
// it closes the connection and redials with backoff. A pause of the local process does not count
// toward that timeout (see clock). The handshake and periodic echo requests measure the round trip (see
// roundTripEstimator).
//
// # Goroutines and locks
//
// Each connection has a reader and a writer goroutine. The reader of an outbound connection also
// dials it. One goroutine accepts connections, and one (monitorConns) handles call deadlines, pings
// and idle connections.
//
// The lock order is Transport.peersMu, remote.mu, Transport.mu, framedConn.mu. Callbacks and
// handlers run without these locks.
package peer
