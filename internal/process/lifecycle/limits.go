package lifecycle

import (
	"errors"
	"strings"
	"time"
	"unicode"

	"unkai/internal/base/setting"
	"unkai/internal/core/kv"
	"unkai/internal/server/frontend"
)

// The lowest values that --max-value (in bytes) and --request-timeout accept.
// The peer transport checks its deadlines in steps of 10 ms, so it could not enforce a shorter timeout.
const (
	minMaxValue       = 1 << 10
	minRequestTimeout = 10 * time.Millisecond
)

// ClientLimits are the limits that a node or gateway puts on its clients.
type ClientLimits struct {
	MaxValue        int           // maximum size of a value in bytes
	MaxConns        int           // maximum number of client connections
	IdleTimeout     time.Duration // closes idle connections; 0 disables it
	RequestTimeout  time.Duration // fails an operation that takes longer
	DisableFlushAll bool          // rejects a flush of keys outside caches, unless FlushPrefix is set
	FlushPrefix     string        // restricts flush_all to the keys with this prefix, unless empty
	BufferBytes     int64         // total size of the buffers for large requests and replies; 0 selects the default
}

// DefaultClientLimits returns the default limits.
// The value size and the number of connections are memcached's defaults.
func DefaultClientLimits() ClientLimits {
	return ClientLimits{
		MaxValue:       1 << 20,
		MaxConns:       frontend.DefaultMaxConns,
		RequestTimeout: frontend.DefaultRequestTimeout,
	}
}

// RejectsFlushAll reports whether this process rejects its own clients' flushes of keys outside caches.
func (l *ClientLimits) RejectsFlushAll() bool { return l.DisableFlushAll && l.FlushPrefix == "" }

// ClientFlushPrefix returns FlushPrefix as the clients of a gateway with keyPrefix see it, or nil if
// it is not set. The result is empty if the two are equal.
func (l *ClientLimits) ClientFlushPrefix(keyPrefix string) []byte {
	if l.FlushPrefix == "" {
		return nil
	}
	return []byte(strings.TrimPrefix(l.FlushPrefix, keyPrefix))
}

// Validate returns a setting.Error for each invalid limit.
func (l *ClientLimits) Validate() error {
	var errs setting.Errors
	errs.AddIf(l.MaxValue < minMaxValue || l.MaxValue > kv.MaxValueLen, "max-value",
		"%d is not from %d to %d bytes", l.MaxValue, minMaxValue, kv.MaxValueLen)
	errs.AddIf(l.MaxConns < 1, "max-connections", "%d is less than 1", l.MaxConns)
	errs.AddIf(l.IdleTimeout < 0, "idle-timeout", "%v is negative", l.IdleTimeout)
	errs.AddIf(l.RequestTimeout < minRequestTimeout, "request-timeout", "%v is less than %v",
		l.RequestTimeout, minRequestTimeout)
	errs.AddIf(len(l.FlushPrefix) > kv.MaxKeyLen, "flush-prefix", "must have at most %d bytes", kv.MaxKeyLen)
	isSpaceOrControl := func(r rune) bool { return r == ' ' || unicode.IsControl(r) }
	errs.AddIf(strings.ContainsFunc(l.FlushPrefix, isSpaceOrControl), "flush-prefix",
		"%q must not contain spaces or control characters",
		l.FlushPrefix)
	return errors.Join(errs...)
}
