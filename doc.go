// Package unkai is the root of Unkai, a replicated, durable key-value store that speaks the memcached and Redis
// protocols. Go programs use package unkai/client to connect to a cluster, and unkai/embed to run a node.
//
// See docs/internals/ARCHITECTURE.md for a map of the code.
package unkai
