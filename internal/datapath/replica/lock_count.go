//go:build !fewlocks

package replica

// NumKeyLocks is the number of locks that the keys share, by their hashes.
const NumKeyLocks = 1024
