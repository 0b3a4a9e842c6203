// Package limits enforces the limits of namespaces on one node, and evicts the keys of cache
// namespaces. See docs/decisions/namespaces.md#size-limits.
//
// Limiter.Wrap attaches the limits to the operations that this node coordinates, and core/command
// applies them. Limiter.Run deletes keys through the router, so an eviction is an ordinary
// replicated delete on whichever node coordinates the key.
//
// # Terms
//
//   - [topology.NamespaceSettings] defines caches and the limits.
//   - A node's share of a namespace is the part of its MaxBytes that corresponds to the node's buckets.
//   - A target is something that can lack space: a namespace with MaxBytes, or the whole store.
//   - A pass is one iteration of Limiter.Run. It removes at most maxDeletesPerPass keys from each target.
//   - A victim is a key that a pass has chosen to remove (sampler.go).
//   - The allowance is the number of bytes that clients may write before they wait for the next pass.
//   - A pass has a [search] for each target. The [sampler] draws each [candidate] from a [keySet] or a scan, and ranks
//     it by the accesses in the replicas' [accessTable].
//   - [storeBudget] decides how much the caches may keep in a nearly full store, and [backpressure] slows their
//     writers.
//
// # Invariants
//
//   - Only an operation with kv.Op.Evict deletes a live key. Its coordinator applies it only if
//     the key belongs to a cache namespace at that moment. A bug in the choice of keys therefore
//     cannot delete any other key.
//   - An eviction names the CAS unique and the expiration time of the chosen version, so it spares
//     a key that was written or touched since. A set that a cache rejects for lack of space removes the key's old
//     value without that check (handleRejections).
//   - A cache's tombstones stay in proportion to its size while a node is down (tombstones.go).
//   - The limiter reads records only while a namespace or the store is above its target, apart
//     from one scan of the keys when a cache is half full.
//
// # Concurrency
//
// Run is the only long-lived goroutine. It owns the samplers and the store budget. Writers communicate
// with it through the atomic fields of a target, and wait for it for at most maxWait. That limit
// includes the delay from backpressure.
//
// The replica reports writes while it holds a key lock. They take keySet.mu and may take
// Limiter.planMu. No other lock is taken while either is held.
package limits
