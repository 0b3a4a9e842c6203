package lifecycle

import (
	"errors"
	"time"

	"unkai"
	"unkai/internal/base/setting"
)

const (
	minValue          = 1 << 10
	minRequestTimeout = 10 * time.Millisecond
	// opsPerConn is the average number of operations in flight that each allowed connection may
	// have. It is half of what one connection may pipeline.
	opsPerConn = 64
)

// ClientLimits are the limits that a node or gateway puts on its clients.
type ClientLimits struct {
	MaxValue        int           // maximum size of a value in bytes
	MaxConns        int           // maximum number of client connections
	IdleTimeout     time.Duration // closes idle connections; 0 disables it
	RequestTimeout  time.Duration // fails an operation that takes longer
	DisableFlushAll bool          // rejects flush_all
	BufferBytes     int64         // total size of the buffers for large requests and replies; 0 selects the default
}

// DefaultClientLimits returns the default limits.
func DefaultClientLimits() ClientLimits {
	return ClientLimits{MaxValue: 1 << 20, MaxConns: 1024, RequestTimeout: 2 * time.Second}
}

// MaxRunning returns the number of operations in flight above which the router rejects new ones.
func (l *ClientLimits) MaxRunning() int64 { return int64(l.MaxConns) * opsPerConn }

// Validate returns a setting.Error for each invalid limit.
func (l *ClientLimits) Validate() error {
	var errs setting.Errors
	errs.AddIf(l.MaxValue < minValue || l.MaxValue > unkai.MaxValueLen, "max-value",
		"%d is not from %d to %d bytes", l.MaxValue, minValue, unkai.MaxValueLen)
	errs.AddIf(l.MaxConns < 1, "max-connections", "%d is less than 1", l.MaxConns)
	errs.AddIf(l.IdleTimeout < 0, "idle-timeout", "%v is negative", l.IdleTimeout)
	errs.AddIf(l.RequestTimeout < minRequestTimeout, "request-timeout", "%v is less than %v", l.RequestTimeout, minRequestTimeout)
	return errors.Join(errs...)
}
