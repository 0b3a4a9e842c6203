package records

import (
	"encoding/binary"

	"unkai/internal/core/kv"
	"unkai/internal/core/observable"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/ring"
)

// DigestContent returns a digest of what a client can observe of an item, with two exceptions. It omits the
// expiration time, which two servers round differently. It ignores the order in a hash or set, which a restart of
// Redis changes.
func DigestContent(it kv.Item) uint64 {
	it.Expiry = 0
	if it.Flags != rediskey.HashFlags && it.Flags != rediskey.SetFlags {
		return observable.Digest(it)
	}
	var sum uint64
	var pair [16]byte
	members := decodeMembers(it.Flags, it.Value)
	for _, m := range members {
		binary.LittleEndian.PutUint64(pair[:], ring.Digest(m.name))
		binary.LittleEndian.PutUint64(pair[8:], ring.Digest(m.value))
		sum += ring.Digest(pair[:])
	}
	if len(members) > 0 {
		it.Value = binary.LittleEndian.AppendUint64(nil, sum)
	}
	return observable.Digest(it)
}
