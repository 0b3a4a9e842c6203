package harness

import (
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
	"syscall"
	"testing"
)

var (
	portsMu sync.Mutex
	// reservations holds a UDP socket for each port that this process has handed out. The tests of other packages
	// then skip that port, also while its server is down and its peers keep dialing it.
	reservations []net.PacketConn
)

// FreeAddr returns an unused loopback address. The port is below the kernel's ephemeral range, so
// it stays free until the server binds it, and across a restart.
func FreeAddr(t testing.TB) string {
	t.Helper()
	portsMu.Lock()
	defer portsMu.Unlock()
	// A process that another test forks now would hold the probing socket until its exec.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	for range 1000 {
		port := 12000 + rand.IntN(20000) // above the default ports, which unkai dev uses
		addr := "127.0.0.1:" + strconv.Itoa(port)
		reservation, err := net.ListenPacket("udp", addr)
		if err != nil {
			continue
		}
		reservations = append(reservations, reservation)
		l, err := net.Listen("tcp", addr)
		if err != nil {
			continue
		}
		l.Close()
		return l.Addr().String()
	}
	t.Fatal("no free port")
	return ""
}
