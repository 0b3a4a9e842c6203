package gateway

import (
	"errors"
	"log/slog"
	"net"
	"testing"
)

// What fails while the cluster is looked for ends the start, and not only the wait of others.
func TestAPartFailsDuringTheStart(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = silent.Close() }()
	cfg := DefaultConfig()
	cfg.Join, cfg.Listen, cfg.HTTP, cfg.Log = []string{silent.Addr().String()}, "127.0.0.1:0", "127.0.0.1:0", slog.New(slog.DiscardHandler)
	p, broken := newProxy(cfg), errors.New("broken")
	p.life.Fail(broken)
	if err := p.life.Start(t.Context(), p.open); !errors.Is(err, broken) {
		t.Errorf("it started, or gave up for another reason: %v", err)
	}
	<-p.Done()
}
