// Package clients tests third-party memcached libraries, frameworks and tools against nodes and gateways,
// also with TLS, with users, and while a server fails. The programs in testdata drive the libraries.
// Tests of Redis libraries are in package redis.
package clients
