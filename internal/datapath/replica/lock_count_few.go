//go:build fewlocks

package replica

// NumKeyLocks is small with the build tag "fewlocks", which is for the histories of internal/test/hostile.
// A history has one key, so it uses one lock. It would spend much of its time on creating and visiting the others.
const NumKeyLocks = 64
