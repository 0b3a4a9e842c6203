package ring

import (
	"crypto/sha256"
	"encoding/binary"
)

// Fingerprint identifies the cluster with this seed to clients that have not authenticated. It does
// not reveal the seed, with which a client could choose keys that collide. It is always odd.
func Fingerprint(seed uint64) uint64 {
	digest := sha256.Sum256(binary.BigEndian.AppendUint64(nil, seed))
	return binary.BigEndian.Uint64(digest[:]) | 1
}
