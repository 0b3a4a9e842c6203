// Package harness builds the unkai binary, runs it as real processes, and sends requests to them. A package
// that runs the binary this way calls [Main] from its TestMain.
//
// The main types are:
//
//   - [Process]: a running program, usually a server. It is killed when its test ends.
//   - [ServerConfig]: the command line of a standalone node, which a test can start repeatedly.
//   - [Cluster] and [Member]: nodes that form one cluster. A member keeps its directory and addresses
//     across restarts.
//   - [Conn]: a connection that sends memcached requests byte for byte.
//
// The first word of a name tells how the function treats a failure:
//
//   - Await polls a condition with [Eventually], and fails the test after [WaitTimeout].
//   - Expect and Must make one attempt, and fail the test. They never retry a request.
//   - Require skips the test if the tier or the machine does not suit it.
//
// Launch starts a node without waiting for it to serve.
//
// A stall is a time in which the machine was too busy to run this process or to sync a file. A thorough
// run is the full tier without -short. docs/internals/TESTING.md describes the tiers.
package harness
