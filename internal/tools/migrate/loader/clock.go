package loader

import (
	"bufio"
	"fmt"
	"net"
	"strconv"
	"time"

	"unkai/internal/connect/netclient"
)

// ServerClock tracks a server's clock from one reading and the local monotonic clock. The local
// wall clock may be wrong, so it is not used to expire records.
type ServerClock struct {
	server time.Time // The reading, or zero if the server does not report its time
	readAt time.Time // The local time of that reading
}

func readPlainStats(conn net.Conn, r *bufio.Reader) (map[string]string, error) {
	if err := conn.SetDeadline(time.Now().Add(replyTimeout)); err != nil {
		return nil, err
	}
	stats, err := netclient.ReadStats(conn, r, "stats")
	if netclient.IsConnectionError(err) { // A server may refuse stats and still store keys
		return nil, fmt.Errorf("read the server's time: %w", err)
	}
	return stats, nil
}

// parseClock reads the statistic "time". It has whole seconds, so the result is never ahead of the server.
func parseClock(stats map[string]string) (c ServerClock) {
	if seconds, err := strconv.ParseInt(stats["time"], 10, 64); err == nil {
		c = ServerClock{time.Unix(seconds, 0), time.Now()}
	}
	return c
}

func (c ServerClock) isKnown() bool { return !c.server.IsZero() }

// now returns the server's time, or the local time if the server does not report one.
func (c ServerClock) now() time.Time {
	if !c.isKnown() {
		return time.Now()
	}
	return c.server.Add(time.Since(c.readAt))
}

// Offset returns how far the server's clock is ahead of the local one, or 0 if the reading is too
// coarse to show a difference.
func (c ServerClock) Offset() time.Duration {
	if offset := time.Until(c.now()); offset.Abs() > clockPrecision*time.Second {
		return offset
	}
	return 0
}

// MayHaveExpired reports whether the server can consider an expiration time passed.
func (c ServerClock) MayHaveExpired(expiry int64) bool {
	return expiry != 0 && c.MinTTL(expiry) <= 0
}

// MinTTL returns for how long the server certainly keeps a key with an expiration time.
func (c ServerClock) MinTTL(expiry int64) time.Duration {
	return time.UnixMilli(expiry).Sub(c.now().Add(expiryTolerance))
}

// hasExpired reports whether an expiration time has certainly passed. Uncertain cases are left to
// the server.
func (c ServerClock) hasExpired(expiry int64) bool {
	// The memcached protocol reads a time of up to 30 days as a TTL. An expiration time in January 1970 must therefore
	// count as passed even if the server's clock is unknown.
	const maxTTL = 30 * 24 * 60 * 60 * 1000
	if expiry == 0 {
		return false
	}
	if expiry <= maxTTL {
		return true
	}
	return c.isKnown() && expiry <= c.now().UnixMilli()
}
