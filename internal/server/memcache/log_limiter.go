package memcache

import (
	"net"
	"sync/atomic"
	"time"
)

const logInterval = time.Minute

// logLimiter logs one kind of warning at most once per logInterval, for events that many clients
// can trigger at once. The zero value is ready to use.
type logLimiter struct{ count, lastLogged atomic.Int64 }

// warn counts an event and, if a log entry is due, logs it with the count since the last entry.
func (l *logLimiter) warn(s *Server, client net.Conn, text string, args ...any) {
	count, now, last := l.count.Add(1), time.Now().UnixNano(), l.lastLogged.Load()
	if last != 0 && now-last < int64(logInterval) || !l.lastLogged.CompareAndSwap(last, now) {
		return
	}
	l.count.Add(-count)
	s.cfg.Log.Warn(text, append(args, "client", client.RemoteAddr(), "times", count)...)
}
