// Package integration tests whole nodes and gateways that run in the test's process. Its benchmarks
// time jobs, repair and backups on such clusters.
//
// A test belongs here if it scripts one scenario across several components, and needs virtual time,
// a Config hook or an exact count. Other tests belong elsewhere:
//
//   - A test of one component belongs in that component's package.
//   - A test that needs the binary, signals, the kernel or another program belongs in e2e.
//   - A search for bugs under random faults belongs in the simulator, internal/test/sim. The
//     simulator replaces the peer transport and the storage engine. These tests run the real transport.
//
// Most tests call runVirtual, which provides virtual time, an in-memory network and memory stores.
// Tests of sockets, TLS or the files of the disk store run in real time.
//
// With -short, only a smoke set runs: the tests that call runVirtualSmoke, and the quick tests in
// real time.
//
// The files fixture_*_test.go hold the shared fixtures. Every other file holds the tests or the
// benchmarks of one topic.
package integration
