// Package loader bulk-loads records into a cluster over the memcached meta protocol, and reads all
// items of a running memcached.
//
// Loader.needsAllValues decides which records the server can store whole. [ServerClock] tracks a server's clock.
//
// # Loading
//
// [Loader.Add] hashes a record's key to select a worker, and copies the record into that worker's
// pending batch. Each worker is a goroutine with a netclient.Client for one endpoint and a queue of
// one batch, so a slow server blocks Add.
//
// A worker pipelines a batch and retries the records that got no final response,
// with exponential backoff. After a connection error it moves to the next endpoint.
//
// Records with the same key are stored in order. They go to the same worker, a batch has each key
// at most once, and a worker finishes one batch before it starts the next.
//
// The Loader fails on an error that a retry cannot fix, or if no worker has made progress for
// RetryTimeout. A record that the server rejects is counted and does not fail the Loader.
//
// In an import, a write whose condition has failed is followed by a read, which tells whether the key already
// equals the record. Each record ends with one [Outcome].
//
// Loader.mu guards the outcomes and is the only lock.
//
// # Reading a memcached
//
// [OpenMemcached] writes all keys to a temporary file. [MemcachedReader.Read] then requests their values in chunks.
package loader
