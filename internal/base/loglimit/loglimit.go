// Package loglimit limits how often a repeated event is logged. It is not a slog.Handler, because each
// caller decides which events are repeats, and logs their count under its own attribute name, which must not change.
package loglimit

import (
	"sync"
	"time"
)

// maxKeys limits the memory of a Limiter. One more key makes it drop all entries. The next event of each key
// is then logged at once, and the counts of suppressed events are lost.
const maxKeys = 64

// Limiter allows one log line per key and interval. The zero value is ready for concurrent use.
type Limiter struct {
	mu    sync.Mutex
	byKey map[string]*entry
}

type entry struct {
	loggedAt   time.Time
	suppressed int
}

// Allow reports whether to log an event, and how many it has suppressed since the key's last line.
func (l *Limiter) Allow(key string, interval time.Duration) (suppressed int, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch e := l.byKey[key]; {
	case e != nil && time.Since(e.loggedAt) < interval:
		e.suppressed++
		return 0, false
	case e != nil:
		suppressed = e.suppressed
	case l.byKey == nil || len(l.byKey) == maxKeys:
		l.byKey = map[string]*entry{}
	}
	l.byKey[key] = &entry{loggedAt: time.Now()}
	return suppressed, true
}
