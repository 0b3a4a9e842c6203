package memcache

import (
	"fmt"
	"net"
	"testing"
	"time"
)

// The server must notice a TCP reset that arrives together with a noreply request.
func TestResetAfterRequestClosesConnection(t *testing.T) {
	h := startServer(t, nil)
	for range 50 {
		c := h.dial(t)
		if _, err := fmt.Fprint(c, "set a 0 0 1 noreply\r\nx\r\n"); err != nil {
			t.Fatal(err)
		}
		if err := c.Conn.(*net.TCPConn).SetLinger(0); err != nil {
			t.Fatal(err)
		}
		_ = c.Close()
	}
	last := h.dial(t) // Its reply shows that the server has accepted the earlier connections
	last.send("mn\r\n")
	last.want("MN\r\n")
	_ = last.Close()
	for deadline := time.Now().Add(testTimeout); h.OpenConnections() > 0; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("%d connections are still open", h.OpenConnections())
		}
	}
}
