package frontend

import (
	"net"
	"testing"
	"time"
)

// A closed connection stays registered until its goroutine runs, so the next check can meet it again.
func TestIdleConnectionIsClosedOnce(t *testing.T) {
	server, client := net.Pipe()
	defer client.Close()
	c := newConn(newTestServer(), server)
	c.idle.start()
	cutoff := time.Now().Add(time.Hour).UnixNano()
	c.closeIfIdleBefore(cutoff)
	c.closeIfIdleBefore(cutoff)
	if kicks := c.s.total.idleKicks.Load(); kicks != 1 || !c.idle.stop() {
		t.Errorf("got %d kicks, want one that has closed the connection", kicks)
	}
}
