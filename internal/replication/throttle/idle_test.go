package throttle

import (
	"testing"
	"time"
)

// A moment without clients is no reason to send everything on its way, whether there was
// something to copy before it or not; and who had none for long waits for nothing.
func TestQuietForAMoment(t *testing.T) {
	p := &Pacer{Migrating: func() bool { return false }}
	at(t, p, func(t *testing.T) {
		time.Sleep(5 * time.Second)
		if p.HasClients() {
			t.Error("there never were clients")
		}
		for range 300 {
			b := p.Latencies.Start(true)
			time.Sleep(10 * time.Millisecond)
			p.Latencies.End(b)
		}
		time.Sleep(idleAfter / 2)
		if p.ReportedRatio() > 0 || !p.HasClients() {
			t.Error("there were clients just now")
		}
		time.Sleep(idleAfter)
		if p.HasClients() {
			t.Error("there have been none for long")
		}
	})
}
