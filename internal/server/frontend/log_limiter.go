package frontend

import (
	"net"
	"sync/atomic"
	"time"
)

const logInterval = time.Minute

// LogLimiter logs one kind of warning at most once per logInterval, for events that many clients
// can trigger at once. The zero value is ready to use.
type LogLimiter struct{ count, lastLogged atomic.Int64 }

// LogWarning counts an event and, if a log entry is due, logs it with the count since the last entry.
func (l *LogLimiter) LogWarning(s *Server, client net.Conn, text string, args ...any) {
	count, now, last := l.count.Add(1), time.Now().UnixNano(), l.lastLogged.Load()
	if last != 0 && now-last < int64(logInterval) || !l.lastLogged.CompareAndSwap(last, now) {
		return
	}
	l.count.Add(-count)
	s.cfg.Log.Warn(text, append(args, "client", client.RemoteAddr(), "times", count)...)
}
