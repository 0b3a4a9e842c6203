package verify

import (
	"fmt"

	"unkai"
)

// cleanupFailures is how many deletes may fail at one address before the next one is tried.
const cleanupFailures = 3

// deleteKeys deletes keys with remove, and returns those that are left and the last error.
func deleteKeys(keys []string, remove func(key string) unkai.Result) (left []string, err error) {
	for failures := 0; len(keys) > 0 && failures < cleanupFailures; {
		if err = remove(keys[0]).Err; err != nil {
			failures++
			continue
		}
		keys = keys[1:]
	}
	return keys, err
}

// deleteAtEndpoints deletes keys at the memcached endpoints, moving on when one fails.
func (v *run) deleteAtEndpoints(keys []string, err error) error {
	for _, endpoint := range v.cfg.Endpoints {
		if len(keys) == 0 {
			break
		}
		c := &client{endpoint: endpoint, cfg: &v.cfg}
		keys, err = deleteKeys(keys, func(key string) unkai.Result { return c.do(&unkai.Op{Kind: unkai.Delete, Key: []byte(key)}) })
		c.close()
	}
	if len(keys) > 0 {
		return fmt.Errorf("failed to delete up to %d test keys that start with %s: %w", len(keys), v.cfg.Prefix, err)
	}
	return nil
}

// clean deletes every key that the run may have written.
func (v *run) clean() error {
	var keys []string
	for place := range v.used {
		for age := range v.used[place].Load()/opsPerKey + 1 {
			keys = append(keys, fmt.Sprintf("%s%d.%d", v.cfg.Prefix, place, age))
		}
	}
	return v.deleteAtEndpoints(keys, nil)
}

// clean deletes every key that the run may have written.
func (v *always) clean() (err error) {
	keys := v.keys()
	for _, address := range v.cfg.HTTPAddrs {
		d := newDoor(address, &v.cfg)
		keys, err = deleteKeys(keys, func(key string) unkai.Result { return d.write(key, "", "") })
		d.close()
	}
	return v.deleteAtEndpoints(keys, err)
}
