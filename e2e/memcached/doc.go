// Package memcached tests the memcached protocols of a standalone node: replies, atomic commands,
// expiration and statistics. Most tests compare the node with a real memcached, on the transcripts in
// testdata or on generated commands. Tests of client libraries are in package clients.
//
// A test that starts memcached looks for it in PATH. If it is missing, the test is skipped, or fails in CI.
package memcached
