package peer

import (
	"context"
	"net"
	"sync"
	"testing"
	"testing/synctest"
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

// Nodes of the first release use a fixed timeout of 500 ms, so they must get three heartbeats in
// that time even when idle. Their own heartbeats must keep the connection open.
func TestFirstReleaseGetsHeartbeats(t *testing.T) {
	for _, oldNodeDials := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			c, otherEnd := net.Pipe()
			l, dialled := make(chanListener, 1), 0
			p, err := Open(Config{Listener: l, Self: 2, ClusterID: func() uint64 { return 0 }, Dial: func(context.Context, string) (net.Conn, error) {
				if dialled++; dialled > 1 {
					return nil, net.ErrClosed
				}
				return otherEnd, nil
			}})
			if err != nil {
				t.Fatal(err)
			}
			p.Start()
			h := hello{minVersion: oldestVersion, maxVersion: oldestVersion, self: 1, bootID: 1}
			if oldNodeDials {
				l <- otherEnd
			} else {
				p.SetAddr(1, "there")
				if _, err := readHello(c); err != nil {
					t.Fatal(err)
				}
			}
			if _, err := c.Write(h.appendTo(nil)); err != nil {
				t.Fatal(err)
			}
			if oldNodeDials {
				if _, err := readHello(c); err != nil {
					t.Fatal(err)
				}
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			var heartbeats sync.WaitGroup
			heartbeats.Go(func() { // The old node sends heartbeats too
				for ctx.Err() == nil {
					_, _ = c.Write(appendFrame(nil, frame{typ: frameHeartbeat})) // Fails only once the connection is closed
					time.Sleep(150 * time.Millisecond)
				}
			})
			r := frameSource{src: c}
			for last := time.Now(); ctx.Err() == nil; last = time.Now() {
				if _, err := r.next(); err != nil {
					t.Fatal(err)
				}
				if d := time.Since(last); d > 500*time.Millisecond/3 {
					t.Fatalf("no frame arrived for %v", d)
				}
			}
			if s := p.Stats(); s.IncomingConns+s.OutgoingConns != 1 || dialled > 1 {
				t.Errorf("dialled %d times: %+v", dialled, s)
			}
			_ = c.Close()
			heartbeats.Wait()
			if err := p.Close(); err != nil {
				t.Error(err)
			}
		})
	}
}
