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
	portsMu    sync.Mutex
	portsTaken = map[int]bool{}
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
		if portsTaken[port] {
			continue
		}
		l, err := net.Listen("tcp", "127.0.0.1:"+strconv.Itoa(port))
		if err != nil {
			continue
		}
		l.Close()
		portsTaken[port] = true
		return l.Addr().String()
	}
	t.Fatal("no free port")
	return ""
}
