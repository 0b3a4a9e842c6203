// Package listing lists and queries the keys of the whole cluster, also while keys are written and
// buckets migrate. Backups read the keys through it too. The design is described in
// docs/decisions/listing-and-indexes.md.
//
// # Terms
//
//   - A page is one response to the client. The Lister builds it from responses of replicas.
//   - A response covers a hash if it omits no key from the first requested hash up to that one.
//   - A key is uncertain if the replicas' records do not decide its value. The Lister then reads it.
//   - A read is an ordinary get of one key through the router, as a client would send it.
//   - A candidate is a key that may match a query, according to one node.
//   - A step is the buckets that a pager lists concurrently. A listing is sparse if a step finds almost no keys.
//   - The distance factor enlarges requests to distant replicas (bucketrpc.Client.DistanceFactor).
//   - A [pager] builds one page on the requester, and handler.go and candidates.go serve it on the replicas.
//     [queryPager] defines broad queries. Package round says when a record is chosen, and package terms defines
//     conditions.
//
// # Listing
//
// A listing walks the hash space in order. Its cursor is a hash, so nodes keep no state between
// pages. Keys with the same hash are always on the same page. For each bucket, the Lister:
//
//  1. requests the records from max(R, W) replicas, or from all reachable members if the bucket is
//     migrating or may hold always-writable keys (quorum_call.go);
//  2. merges the responses key by key (bucketListing);
//  3. reads a key as a client would if it is not known to be chosen, is corrupt, or appears expired.
//
// A record is known to be chosen if W replicas hold its ballot and none holds a later one. An acknowledged delete
// is on at least one of the responding replicas, unless no replica holds anything older. A key is absent if no
// response has an item, so partly purged tombstones need no read.
//
// # Queries
//
// A query sends one request to each reachable node, which returns candidates from its local indexes.
// Each bucket needs as many responses as for a listing (queryQuorum). The Lister then reads each
// candidate and tests the conditions on its value. A query that is too broad scans all keys instead.
// A keys-only listing that finds few keys can continue as a query without conditions (sparse.go).
//
// # Invariants
//
//   - A replica returns a bucket's records only if it is a member in the requested epoch, both before
//     and after the scan.
//   - A replica returns records only after they are as durable as the sync policy makes a write.
//
// # Concurrency
//
// The package has no background goroutines. A call starts one per bucket, replica or node, and waits
// for them. Slots limit the concurrent pages and scans (slots.go). Each slotPool and the broadQueryCache
// have a lock, and no other lock is taken while one is held.
package listing
