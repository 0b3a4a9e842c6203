//go:build !fewlocks

package replica

// NumKeyLocks is the number of locks that the keys share, by their hashes. lockSet needs a multiple of 64.
const NumKeyLocks = 1024

const _ = uint64(-(NumKeyLocks % 64))
