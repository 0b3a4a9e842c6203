// Package client is the Go client for Unkai. Dial connects to a cluster, and package embed offers
// the same Client for a node that runs inside the program.
//
// The client normally sends each request to the node that coordinates its key, shares a few pipelined connections
// between goroutines, follows topology changes and fails over to other nodes. It retries reads, and writes that
// certainly had no effect. It never repeats a write that may have been applied.
//
// # Siblings
//
// An always-writable key is eventually consistent. Concurrent writes can leave it with several conflicting values,
// which are its siblings. [Item] shows them, and [Client.Update] merges them.
//
// # Errors
//
// Use errors.Is to tell the outcomes of a call apart:
//   - ErrNotFound and ErrConflict are definite responses of a working cluster.
//   - ErrNotApplied means that the call failed and had no effect.
//   - ErrInDoubt means that a write may have taken effect, or may still do so.
//   - ErrUnindexed means that a query may have missed keys.
//
// Any other error reports an invalid argument or an unsuitable value, such as a counter that is not a number.
// The call then had no effect. If a context ends a call, the error also matches the context's error.
//
// A cache namespace is an exception to "no effect". If a node rejects a Set because the value is too large or
// there is no space, it removes the old value, as memcached does.
package client
