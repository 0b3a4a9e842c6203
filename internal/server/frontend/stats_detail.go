package frontend

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"unkai/internal/core/access"
	"unkai/internal/core/kv"
)

const (
	// PrefixDelimiter ends the prefix of a key, as in memcached.
	PrefixDelimiter = ":"
	// maxDetailPrefixes is how many prefixes are counted. Later ones are ignored until stats reset.
	// Clients choose the prefixes, so their memory needs a bound.
	maxDetailPrefixes = 4096
)

type prefixCounts struct{ gets, hits, sets, deletes int64 }

// DetailStats counts operations per key prefix while "stats detail on" is in effect.
type DetailStats struct {
	Enabled atomic.Bool

	mu       sync.Mutex
	prefixes map[string]*prefixCounts // Keyed by the prefix without its delimiter; guarded by mu
}

// record counts one operation. The caller checks Enabled first.
func (d *DetailStats) record(op *kv.Op, res *kv.Result) {
	prefix, _, found := bytes.Cut(op.Key, []byte(PrefixDelimiter))
	if !found || !IsValidToken(prefix) || res.Err != nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.prefixes[string(prefix)]
	if n == nil {
		if len(d.prefixes) >= maxDetailPrefixes {
			return
		}
		if d.prefixes == nil {
			d.prefixes = map[string]*prefixCounts{}
		}
		n = new(prefixCounts)
		d.prefixes[string(prefix)] = n
	}
	switch op.Kind {
	case kv.Get:
		n.gets++
		if res.Status == kv.OK {
			n.hits++
		}
	case kv.Delete:
		n.deletes++
	case kv.Set, kv.Add, kv.Replace, kv.Append, kv.Prepend:
		n.sets++
	}
}

// Dump returns the reply to "stats detail dump", with the prefixes that grant can read.
func (d *DetailStats) Dump(grant *access.Grant) (out []byte) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, prefix := range slices.Sorted(maps.Keys(d.prefixes)) {
		if n := d.prefixes[prefix]; grant == nil || grant.AllowsKey(access.Read, []byte(prefix+PrefixDelimiter)) {
			out = fmt.Appendf(out, "PREFIX %s get %d hit %d set %d del %d\r\n",
				prefix, n.gets, n.hits, n.sets, n.deletes)
		}
	}
	return append(out, "END\r\n"...)
}

func (d *DetailStats) reset() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.prefixes = nil
}

// IsValidToken reports whether the memcached text protocol can carry key.
func IsValidToken(key []byte) bool { return len(key) > 0 && !bytes.ContainsAny(key, " \r\n\x00") }
