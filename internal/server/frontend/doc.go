// Package frontend is the part of the client ports that does not depend on their protocol:
// connections, limits, buffers, permissions, counters and shutdown.
//
// # Terms
//
//   - A request is one command of a client. It has any number of operations (kv.Op), each on one key.
//   - The requests that a connection runs together put their operations into one batch ([kv.Batch]).
//   - A client pipelines if it sends a request before it has the previous reply.
//   - The account (Config.Memory) limits the memory that all clients of the process hold. Forwarded requests and
//     peer queues share it. Memory is scarce while more than half of it is in use.
//   - A slot is one of the Config.MaxConns places for a connection.
//   - To evict a connection is to close it because other clients need its memory or its slot.
//   - To drain a connection is to close it gracefully. drain.go states the guarantee.
//   - A [Session] is the counterpart of a connection for one HTTP request.
//   - To flush replies is to send them to the client. That is unrelated to flush_all.
//   - Many times are values of Server.Uptime. Where 0 must mean "unset", they are stored plus 1.
//   - Package account defines consumers, overdrafts and debtors. A client's permissions are an [access.Grant].
//   - A connection borrows a [Workspace] for its pending replies. While a write is blocked, its input goes to a
//     [backlog] (read_ahead.go). Requests that will not run go to the rejecter ([Protocol.NewRejecter]).
//   - refusals.go defines refusals, and client_socket.go half-closed connections.
//
// # Request processing
//
// Each connection has one goroutine, which repeats these steps:
//
//  1. Read the available input. After a slow batch, grow the buffer while more is waiting.
//  2. Let the Protocol parse the complete requests into one kv.Batch.
//  3. Run the batch through the Handler and append the replies in request order.
//  4. Write the replies, normally with one system call. A small reply to a single request may go
//     through a replyQueue, where another connection's goroutine writes it.
//
// # Invariants
//
//   - Memory beyond a connection's small buffers counts against Config.Memory. A read buffer
//     grows only once it is full.
//   - A panic in protocol code closes one connection. A panic in the Handler or in Conn.RunCommand ends the
//     process.
//
// # Goroutines and locks
//
// Besides the connections, there are the callers of Serve, which accept them, and one goroutine that
// enforces Config.IdleTimeout. Short-lived goroutines finish partial writes of queued replies, close
// sockets, read ahead while a write is blocked, and run the operation of a Session.
//
// Server.mu is acquired before connCounts.publishMu, and writer.mu before replyQueue.mu. A holder of Server.mu
// only tries writer.mu and never waits for it. writer.mu stays locked while a reply is queued, and the
// goroutine that writes the reply unlocks it. This keeps a connection's replies in order.
package frontend
