// Package cluster tests clusters whose nodes start, join, leave, restart or are killed. It also tests the
// features that span nodes: gateways, queries, cache namespaces and "unkai dev". Tests that partition the
// network are in package network. Package harness runs the nodes as real processes.
package cluster
