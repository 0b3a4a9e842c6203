package integration_test

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"sync/atomic"
	"syscall"
	"testing"
)

var hosts atomic.Uint32

// stableAddr returns a loopback address with port 0 whose port stays free while a node restarts.
// Outgoing connections use 127.0.0.1 and could take the port there, so each call uses another IP
// address. Only Linux has more than one loopback address.
func stableAddr() string {
	if runtime.GOOS != "linux" {
		return "127.0.0.1:0"
	}
	process, host := os.Getpid(), hosts.Add(1)
	return fmt.Sprintf("127.%d.%d.%d:0", 1+process>>8&127, process&255, 1+host%254)
}

// freeAddr returns an address that is unused and will stay unused.
func freeAddr(t *testing.T) string {
	t.Helper()
	l, err := listenTCP(t, stableAddr())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	return l.Addr().String()
}

// isRefused reports whether a connection to address is refused.
func isRefused(t *testing.T, address string) bool {
	t.Helper()
	c, err := dialTCP(t, address)
	if err == nil {
		_ = c.Close()
		return false
	}
	if !errors.Is(err, syscall.ECONNREFUSED) {
		t.Fatal(err)
	}
	return true
}
