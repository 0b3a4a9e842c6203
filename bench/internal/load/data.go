package load

import (
	"math/rand/v2"
	"strconv"
	"sync"
)

// scatter is the finalizer of SplitMix64. It is a bijection, so distinct numbers give distinct keys.
func scatter(i int) uint64 {
	x := uint64(i)
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// keyName returns the name of key i. Consecutive keys are far apart in byte order, which keeps an
// LSM tree from simply appending them.
func keyName(i int) string { return "key-" + strconv.FormatUint(scatter(i), 16) }

// randomBytes is so much larger than a compression block that values in one block do not overlap.
var randomBytes = sync.OnceValue(func() []byte {
	b := make([]byte, 64<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // Never fails
	return b
})

// valueOf returns the value of key i, so that every get can be verified.
func valueOf(i, size int) []byte {
	b := randomBytes()
	return b[scatter(i)%uint64(len(b)-size):][:size]
}

// KeyAndValue returns the name of r's key, and a value that passes the check of a later get. The
// caller must not change the value.
func (r Request) KeyAndValue() (string, []byte) { return keyName(r.Key), valueOf(r.Key, r.Size) }
