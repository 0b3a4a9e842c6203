package peer

import (
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
)

// When a cluster cannot go back to an earlier release any more, nodes of that release are
// disconnected and turned away.
func TestEarlierReleasesAreLeftBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := make(single, 1)
		var oldest atomic.Uint32
		p, err := Open(Config{Listener: l, Self: 2, ClusterID: func() uint64 { return 0 }, MinProtocolVersion: func() uint8 { return uint8(oldest.Load()) }})
		if err != nil {
			t.Fatal(err)
		}
		p.Start()
		old := hello{oldest: 2, newest: 2, self: 1, run: 1}
		knock := func() (net.Conn, hello) {
			c, theirs := net.Pipe()
			l <- theirs
			if _, err := c.Write(old.append(nil)); err != nil {
				t.Fatal(err)
			}
			h, err := readHello(c)
			if err != nil {
				t.Fatal(err)
			}
			return c, h
		}
		c, h := knock()
		if h.verdict != welcome || version(&h, &old) != 2 {
			t.Fatalf("%+v", h)
		}
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			_, _ = io.Copy(io.Discard, c) // however it ends
		}()
		beats := func(n int) (err error) {
			for range n {
				time.Sleep(100 * time.Millisecond)
				if _, err = c.Write(appendFrame(nil, frame{what: beat})); err != nil {
					break
				}
			}
			return err
		}
		if err := beats(20); err != nil {
			t.Errorf("it was not let stay: %v", err)
		}
		oldest.Store(3)
		if err := beats(20); err == nil {
			t.Error("its connection goes on")
		}
		<-ended
		again, h := knock()
		_ = again.Close()
		if h.verdict != wrongVersion {
			t.Errorf("%+v", h)
		}
		if err := explain(h.verdict, &h, &old); !strings.Contains(err.Error(), "it runs an earlier release") {
			t.Error(err)
		}
		if err := p.Close(); err != nil {
			t.Error(err)
		}
	})
}

// Who finishes an upgrade hears of gateways that would be cut off.
func TestGatewaysOfEarlierReleasesAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := make(single, 3)
		p, err := Open(Config{Listener: l, Self: 2, MaxGateways: 3, ClusterID: func() uint64 { return 0 }})
		if err != nil {
			t.Fatal(err)
		}
		p.Start()
		for i, newest := range []uint8{quietVersion, quietVersion, newestVersion} {
			c, theirs := net.Pipe()
			l <- theirs
			h := hello{oldest: oldestVersion, newest: newest, lane: gatewaySmall, self: 7 + unkai.NodeID(i), run: 1}
			if _, err := c.Write(h.append(nil)); err != nil {
				t.Fatal(err)
			}
			if h, err := readHello(c); err != nil || h.verdict != welcome {
				t.Fatalf("%+v %v", h, err)
			}
			go func() { _, _ = io.Copy(io.Discard, c) }() // until the port is closed
		}
		synctest.Wait()
		if all, old := p.GatewayCount(), p.OldGatewayCount(); all != 3 || old != 2 {
			t.Errorf("of %d gateways %d are of an earlier release", all, old)
		}
		if err := p.Close(); err != nil {
			t.Error(err)
		}
	})
}
