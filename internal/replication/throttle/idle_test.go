package throttle

import (
	"testing"
	"time"
)

// A short pause in client traffic must not start all migrations together. A long pause does count
// as idle.
func TestHasClientsOutlastsShortPause(t *testing.T) {
	p := &Pacer{Migrating: func() bool { return false }}
	withRunningPacer(t, p, func(t *testing.T) {
		time.Sleep(5 * time.Second)
		if p.HasClients() {
			t.Error("HasClients is true before any client request")
		}
		for range 300 {
			b := p.Latencies.Start(true)
			time.Sleep(10 * time.Millisecond)
			p.Latencies.End(b)
		}
		time.Sleep(idleAfter / 2)
		if p.ReportedRatios().Ordinary > 0 || !p.HasClients() {
			t.Error("after a short pause, want no ratio and HasClients true")
		}
		time.Sleep(idleAfter)
		if p.HasClients() {
			t.Error("HasClients is true after a long pause")
		}
	})
}
