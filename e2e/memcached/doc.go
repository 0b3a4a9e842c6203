// Package memcached tests the memcached protocols of a standalone node: replies, atomic commands,
// expiration and statistics. Most tests compare the node with a real memcached, on the transcripts in
// testdata or on generated commands. Tests of client libraries are in package clients.
package memcached
