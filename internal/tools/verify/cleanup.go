package verify

import (
	"fmt"

	"unkai/internal/core/kv"
)

// A run uses a live cluster, so it deletes its test keys at the end. Some nodes may be down by then, and
// the deletes move on to the next address.

// maxCleanupFailures is the number of failed deletes after which cleanup tries the next address.
// It allows for transient errors, and bounds the time spent on a node that is down.
const maxCleanupFailures = 3

// deleteKeys deletes keys with remove, and returns those that are left and the last error.
func deleteKeys(keys []string, remove func(key string) kv.Result) (remaining []string, err error) {
	for failures := 0; len(keys) > 0 && failures < maxCleanupFailures; {
		if err = remove(keys[0]).Err; err != nil {
			failures++
			continue
		}
		keys = keys[1:]
	}
	return keys, err
}

// deleteAtEndpoints deletes keys at the memcached endpoints, moving on when one fails. err is the error
// of an earlier attempt, which it reports if there is no endpoint.
func (v *verifier) deleteAtEndpoints(keys []string, err error) error {
	for _, endpoint := range v.cfg.Endpoints {
		if len(keys) == 0 {
			break
		}
		c := &metaClient{endpoint: endpoint, cfg: &v.cfg}
		keys, err = deleteKeys(keys, func(key string) kv.Result {
			return c.execute(&kv.Op{Kind: kv.Delete, Key: []byte(key)})
		})
		c.close()
	}
	if len(keys) > 0 {
		return fmt.Errorf("failed to delete up to %d test keys that start with %s: %w", len(keys), v.cfg.Prefix, err)
	}
	return nil
}

// deleteTestKeys deletes every key that nextKey may have returned.
// Each slot moves on to a new key, its next generation, after opsPerKey operations.
func (v *verifier) deleteTestKeys() error {
	var keys []string
	for slot := range v.slotOps {
		for generation := range v.slotOps[slot].Load()/opsPerKey + 1 {
			keys = append(keys, fmt.Sprintf("%s%d.%d", v.cfg.Prefix, slot, generation))
		}
	}
	return v.deleteAtEndpoints(keys, nil)
}

func (v *eventualVerifier) deleteTestKeys() (err error) {
	keys := v.allKeys()
	for _, address := range v.cfg.HTTPAddrs {
		hc := newHTTPClient(address, &v.cfg)
		// With an empty value and no CAS unique, writeKey deletes all values of the key.
		keys, err = deleteKeys(keys, func(key string) kv.Result { return hc.writeKey(key, "", 0) })
		hc.close()
	}
	return v.deleteAtEndpoints(keys, err)
}
