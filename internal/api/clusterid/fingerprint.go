// Package clusterid derives the public form of a cluster's ID, its [Fingerprint].
package clusterid

import (
	"crypto/sha256"
	"encoding/binary"
)

// Fingerprint identifies the cluster with this ID to clients that have not authenticated. It does
// not reveal the ID, which seeds the key hash. It is always odd, because 0 means that the cluster is unknown.
func Fingerprint(id uint64) uint64 {
	digest := sha256.Sum256(binary.BigEndian.AppendUint64(nil, id))
	return binary.BigEndian.Uint64(digest[:]) | 1
}
