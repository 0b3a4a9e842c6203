package backup

import (
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/observable"
	"unkai/internal/core/ring"
	"unkai/internal/core/wire"
)

// Fingerprint describes a key as a backup holds it. An update derives fingerprints from the directory's files, and
// a node omits the keys that match them. Fingerprints are never stored.
type Fingerprint struct {
	Hash   uint64 // The key's position in the hash space
	Head   uint64 // A digest of the key, its CAS unique, and the observable metadata of each value
	Values uint64 // A digest of the values' digests
}

const (
	fingerprintLen = 3 * 8
	// maxFingerprints is the number of keys that one request compares, which limits the memory of an update. A
	// request also takes all further keys with the last hash.
	maxFingerprints = 8192
)

// Matches reports whether f describes a key whose values are replaced by digests (listing.ValueDigests).
func (f *Fingerprint) Matches(k *kv.Listed) bool {
	if f.Hash != k.Hash || f.Head != digestHead(k, k.Item.CAS) {
		return false
	}
	// Won means that a client is computing the item's next value. The item may then be an empty placeholder, which a
	// backup omits (package observable). Only the value itself shows that, so the key must be read.
	if k.Item.Won && !k.Item.Stale {
		return false
	}
	// The listing omits the digest if the CAS unique identifies the value. Head has already compared that unique.
	if len(k.Item.Value) == 0 {
		return k.Item.CAS != 0
	}
	digests := slices.Clip(k.Item.Value)
	for i := range k.Siblings {
		digests = append(digests, k.Siblings[i].Value...)
	}
	return f.Values == ring.Digest(digests)
}

func digestHead(k *kv.Listed, unique uint64) uint64 {
	var buf [128]byte
	head := wire.AppendU64(wire.AppendKey(buf[:0], k.Key), unique)
	head = appendMetadata(head, &k.Item)
	for i := range k.Siblings {
		head = appendMetadata(head, &k.Siblings[i])
	}
	return ring.Digest(head)
}

func appendMetadata(dst []byte, it *kv.Item) []byte {
	v, _ := observable.Of(it)
	return v.AppendMetadata(dst)
}

func digestValues(k *kv.Listed) uint64 {
	var buf [32]byte
	digests := wire.AppendU64(buf[:0], ring.Digest(k.Item.Value))
	for i := range k.Siblings {
		digests = wire.AppendU64(digests, ring.Digest(k.Siblings[i].Value))
	}
	return ring.Digest(digests)
}

func newFingerprint(k *kv.Listed) Fingerprint {
	return Fingerprint{Hash: k.Hash, Head: digestHead(k, k.Item.CAS), Values: digestValues(k)}
}

func encodeFingerprints(all []Fingerprint) []byte {
	out := make([]byte, 0, len(all)*fingerprintLen)
	for _, f := range all {
		out = wire.AppendU64(wire.AppendU64(wire.AppendU64(out, f.Hash), f.Head), f.Values)
	}
	return out
}

// decodeFingerprints fails unless the fingerprints are in hash order.
func decodeFingerprints(encoded []byte) ([]Fingerprint, error) {
	in := wire.NewReader(encoded)
	all := make([]Fingerprint, len(encoded)/fingerprintLen)
	for i := range all {
		all[i] = Fingerprint{Hash: in.U64(), Head: in.U64(), Values: in.U64()}
		if i > 0 && all[i].Hash < all[i-1].Hash {
			in.Fail()
		}
	}
	return all, in.Finish()
}
