// Package bench is a load generator for memcached servers. [Run] measures one [Workload], and
// [Comparison] starts Unkai and memcached and measures both under the same load.
//
// A run opens all connections and then has two phases. The optional preload sets every key once. The second phase
// warms up and measures. On a shared server it then deletes its keys, unless Workload.KeepKeys is set.
//
// In a closed loop, a connection sends its next burst of pipelined requests as soon as it has all replies. In an
// open loop, requests are due at a fixed rate, and latency is measured from the due time. This avoids coordinated
// omission: a stalled server shows up in every request that it delays.
//
// # Structure
//
//   - A schedule decides when requests are sent and which of them are measured.
//   - A session builds the bursts and parses the replies of one connection.
//   - A worker is a set of sessions with shared statistics.
//   - A driver does the I/O for one worker.
//   - A comparison runs each [Scenario] on a baseline server and on the candidates, once per comparison round. A
//     [Ratio] relates their measurements, and a [Target] bounds it.
//
// # Concurrency
//
// Workers run in parallel. On Linux without TLS, epollDriver serves a worker from one goroutine and
// needs no lock. Otherwise goroutineDriver uses one goroutine per connection, and its mutex guards
// the worker. Workers share only immutable data and atomics: the schedule's interruption time and
// the set of written keys. The progress goroutine reads atomic copies of the workers' counters.
package bench
