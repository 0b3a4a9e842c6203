package peer

import (
	"net"
	"testing"
	"time"
)

func TestFailureDetectorTimeout(t *testing.T) {
	const second = int64(time.Second / tick)
	type gap struct{ at, length int64 }
	for name, c := range map[string]struct {
		gaps       []gap
		localDelay int64 // At tick 0
		at         int64
		want       int64
	}{
		"no history":              {want: second / 2},
		"regular heartbeats":      {gaps: []gap{{0, 16}}, want: second / 2},
		"late heartbeats":         {gaps: []gap{{0, 30}, {second, 40}, {2 * second, 16}}, at: 3 * second, want: 120},
		"capped at the maximum":   {gaps: []gap{{0, 190}}, want: 2 * second},
		"gap in previous window":  {gaps: []gap{{0, 40}}, at: 59 * second, want: 120},
		"gap has expired":         {gaps: []gap{{0, 40}}, at: 60 * second, want: second / 2},
		"all gaps have expired":   {gaps: []gap{{0, 40}, {31 * second, 30}}, at: 1000 * second, want: second / 2},
		"short local delay":       {localDelay: 1, want: second / 2},
		"long local delay":        {localDelay: 25, want: 120},
		"local delay has expired": {localDelay: 25, at: 60 * second, want: second / 2},
	} {
		var s failureDetector
		for _, h := range c.gaps {
			s.recordSilence(h.at, h.length)
		}
		if c.localDelay > 0 {
			s.recordLocalDelay(0, c.localDelay)
		}
		if got := s.timeoutTicks(c.at); got != c.want {
			t.Errorf("%s: %d ticks, want %d", name, got, c.want)
		}
	}
}

// chanListener accepts the connections that are sent to it.
type chanListener chan net.Conn

func (l chanListener) Accept() (net.Conn, error) {
	if c, ok := <-l; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}
func (l chanListener) Close() error   { close(l); return nil }
func (l chanListener) Addr() net.Addr { return &net.UnixAddr{} }
