package loader

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"time"
)

// maxStatsLines limits the reply to stats.
const maxStatsLines = 10000

// ServerClock tracks a server's clock from one reading and the local monotonic clock. The local
// wall clock may be wrong, so it is not used to expire records.
type ServerClock struct {
	server time.Time // zero: the server does not report its time
	readAt time.Time
}

// readClock reads the statistic "time". It has whole seconds, so the result is never ahead of the
// server.
func readClock(conn net.Conn, r *bufio.Reader) (c ServerClock, err error) {
	if err := conn.SetDeadline(time.Now().Add(replyTimeout)); err != nil {
		return c, err
	}
	if _, err := io.WriteString(conn, "stats\r\n"); err != nil {
		return c, err
	}
	for range maxStatsLines {
		line, err := r.ReadSlice('\n')
		if err != nil {
			return c, fmt.Errorf("read the server's time: %w", err)
		}
		text := strings.TrimSpace(string(line))
		if isUnauthenticated(text) {
			return c, errUnauthenticated
		}
		if !strings.HasPrefix(text, "STAT ") {
			return c, nil
		}
		if value, ok := strings.CutPrefix(text, "STAT time "); ok {
			if seconds, err := strconv.ParseInt(value, 10, 64); err == nil {
				c = ServerClock{time.Unix(seconds, 0), time.Now()}
			}
		}
	}
	return c, fmt.Errorf("the reply to stats has more than %d lines", maxStatsLines)
}

func (c ServerClock) isKnown() bool { return !c.server.IsZero() }

// now returns the server's time, or the local time if the server does not report one.
func (c ServerClock) now() time.Time {
	if !c.isKnown() {
		return time.Now()
	}
	return c.server.Add(time.Since(c.readAt))
}

// hasExpired reports whether an expiration time has certainly passed. Uncertain cases are left to
// the server.
func (c ServerClock) hasExpired(expiry int64) bool {
	const maxTTL = 30 * 24 * 60 * 60 // the server would read a smaller number as a TTL
	return expiry != 0 && (wireSeconds(expiry) <= maxTTL || c.isKnown() && expiry <= c.now().UnixMilli())
}
