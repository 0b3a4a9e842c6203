// Package memcache serves memcached's text, meta and binary protocols.
//
// # Request processing
//
// Each connection has one goroutine, which repeats these steps:
//
//  1. Read the available input. After a slow batch, grow the buffer while more is waiting.
//  2. Parse the complete requests into one unkai.Batch of up to maxOps operations. A batch of
//     reads from distant replicas may have up to maxLongBatchOps.
//  3. Run the batch through the Handler and append the replies in request order.
//  4. Write the replies, normally with one system call. A small reply to a single request may go
//     through a replyQueue, where another connection's goroutine writes it.
//
// Commands such as stats, flush_all and logins are deferred: they end the batch and run after the
// earlier requests have their replies.
//
// # Invariants
//
//   - A failed operation never looks like a miss. Where client libraries would treat an error reply
//     as a miss or skip it, the server closes the connection instead.
//   - Memory beyond a connection's small buffers counts against Config.MaxBufferBytes. A read buffer
//     grows only as data arrives.
//   - A panic in protocol code closes one connection. A panic in the Handler ends the process.
//
// # Goroutines and locks
//
// Besides the connections, there is the caller of Serve, which accepts them, and one goroutine that
// enforces Config.IdleTimeout. Short-lived goroutines finish partial writes of queued replies, close
// sockets, and run the operation of a Session.
//
// Server.mu is acquired before conn.mu, and conn.writeMu before replyQueue.mu. A holder of Server.mu
// only tries writeMu and never waits for it. writeMu stays locked while a reply is queued, and the
// goroutine that writes the reply unlocks it. This keeps a connection's replies in order.
package memcache
