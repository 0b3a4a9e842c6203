// Package loader bulk-loads records into a cluster over the memcached meta protocol, and reads all
// items of a running memcached.
//
// [serverSupport] describes which records the server can store whole. [ServerClock] tracks a server's clock.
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
// Loader.mu guards the rejections and is the only lock. The other counters are atomic.
//
// # Reading a memcached
//
// [OpenMemcached] writes all keys to a temporary file. One goroutine then requests their values in chunks, while
// [MemcachedReader.Read] consumes the responses. A bounded channel passes each chunk from that goroutine to Read.
package loader
