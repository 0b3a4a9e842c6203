// Package verify tests the consistency guarantees of a running cluster with concurrent clients.
//
// [Run] tests strong keys:
//
//  1. Clients send random operations on shared keys, and record them in a history.
//  2. The test keys are deleted.
//  3. Package lincheck tests whether each key behaved like a linearizable register.
//
// [RunEventual] tests always-writable keys:
//
//  1. Clients update shopping carts over HTTP and increment counters over the memcached protocol.
//  2. The nodes are polled until they return the same values.
//  3. Package lincheck compares those values with the recorded writes.
//  4. The test keys are deleted.
//
// [RunLocks] tests that a lock protects another key when clients pipeline their requests.
//
// A write that may have reached a server but got no response is in doubt. The checks allow it to
// have taken effect or not.
//
// Memcached clients connect to [Config.Endpoints]. Package lincheck defines histories and carts.
//
// Each client is a goroutine with its own connections, and one more goroutine reports progress.
// verifier.mu guards the last error and the recorded cart writes, and is never held during I/O.
// The counters are atomic.
package verify
