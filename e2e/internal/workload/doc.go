// Package workload provides clients that run while a test injects faults.
//
//   - [NewPipelines] pipelines writes to a standalone server until it crashes or stops.
//   - [Client] sends single operations to a node of a cluster. A test builds its own load from it.
//   - [PooledClients] imitate connection pools, whose requests must not fail during a graceful shutdown.
//
// The first two report their requests to package acked, which checks that no acknowledged write is lost.
package workload
