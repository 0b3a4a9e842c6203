package client

import (
	"bytes"
	"fmt"
	"math"
	"time"

	"unkai/internal/core/kv"
)

// Item is a key with its value and metadata. An Item that a Client returns belongs to the caller.
type Item struct {
	// Key has 1 to 250 arbitrary bytes.
	Key   string
	Value []byte
	// Flags is stored with the value. Many memcached libraries record the value's encoding in it.
	Flags uint32
	// TTL makes a written item expire after this duration, measured by the cluster's clock. If it
	// is 0, a write uses Expires. Reads leave it 0.
	TTL time.Duration
	// Expires is the expiration time by the cluster's clock. The zero time means never. An item
	// that is read, modified and written back therefore keeps its expiration time.
	Expires time.Time
	// CAS identifies the version that was read. Only CompareAndSwap uses it.
	CAS uint64
	// Siblings holds the other values of an always-writable key that has conflicting ones. Writes ignore it.
	// CompareAndSwap keeps those values, and Update merges them.
	Siblings []Item

	// readExpiry is Expires as it was read, in the form of Op.Expiry. If the caller has not changed the expiration
	// time, CompareAndSwap keeps the key's current one, which a Touch may have set since.
	readExpiry int64
}

// newItem copies a backend's item, whose value is valid only until its batch is reused.
func newItem(key string, it *kv.Item) Item {
	item := Item{Key: key, Value: bytes.Clone(it.Value), Flags: it.Flags, CAS: it.CAS, readExpiry: it.Expiry}
	if it.Expiry != 0 {
		item.Expires = time.UnixMilli(it.Expiry)
	}
	return item
}

// encodeExpiry returns the Op.Expiry that stores the item.
func (item *Item) encodeExpiry() (int64, error) {
	if item.TTL != 0 {
		return encodeTTL(item.TTL)
	}
	return encodeTime(item.Expires), nil
}

// encodeTime returns the Op.Expiry for an expiration time. It clamps times that would overflow.
func encodeTime(t time.Time) int64 {
	switch seconds := t.Unix(); {
	case t.IsZero():
		return 0
	case seconds < 0:
		return 1 // In the past; a negative result would be a TTL
	case seconds > math.MaxInt64/1000 || t.UnixMilli() < 0:
		return math.MaxInt64
	}
	return max(t.UnixMilli(), 1)
}

// encodeTTL returns the Op.Expiry for a TTL, rounded up to milliseconds. See Backend.Do.
func encodeTTL(ttl time.Duration) (int64, error) {
	switch {
	case ttl < 0:
		return 0, fmt.Errorf("invalid TTL %v: must be positive, or 0 for no expiration", ttl)
	case ttl == 0:
		return 0, nil
	}
	return -int64((ttl-1)/time.Millisecond + 1), nil
}

func checkKey(key string) error {
	if len(key) == 0 || len(key) > kv.MaxKeyLen {
		return fmt.Errorf("invalid key of %d bytes: must have 1 to %d", len(key), kv.MaxKeyLen)
	}
	return nil
}
