package gateway

import (
	"errors"
	"log/slog"
	"net"
	"testing"
)

// A fatal error during the search for the cluster makes Start return.
func TestFatalErrorAbortsStart(t *testing.T) {
	unresponsive, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unresponsive.Close() }()
	cfg := DefaultConfig()
	cfg.Join, cfg.Listen, cfg.HTTP, cfg.Log = []string{unresponsive.Addr().String()}, "127.0.0.1:0", "127.0.0.1:0", slog.New(slog.DiscardHandler)
	gw, errFatal := newGateway(cfg), errors.New("broken")
	gw.process.Fail(errFatal)
	if err := gw.process.Start(t.Context(), gw.open); !errors.Is(err, errFatal) {
		t.Errorf("Start returned %v, want the fatal error", err)
	}
	<-gw.Done()
}
