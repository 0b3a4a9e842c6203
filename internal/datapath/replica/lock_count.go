//go:build !fewlocks

package replica

// NumKeyLocks is the number of locks that the keys share, by their hashes. lockSet needs a multiple of 64.
// With fewer locks, more writes of unrelated keys would wait for each other.
const NumKeyLocks = 1024
